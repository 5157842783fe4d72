"""Responds to an HTTP request with one server-sent event, and to any other line with `lost`."""

import socketserver
import sys


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            if line.startswith(b"?"):
                self.wfile.write(b"lost\n")
            elif line == b"\r\n":
                self.wfile.write(
                    b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n"
                    b"Transfer-Encoding: chunked\r\n\r\n9\r\ndata: 1\n\n\r\n"
                )


with socketserver.ThreadingTCPServer((sys.argv[1], 0), Handler) as server:
    print(server.server_address[1], flush=True)
    server.serve_forever()
