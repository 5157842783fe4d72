"""The application in the pods: calls its upstream in the middle of each request, and has no shutdown code."""

import http.server
import socketserver
import sys
import time
import urllib.request


def call() -> bytes:
    with urllib.request.urlopen("http://127.0.0.1:9101/") as response:
        return bytes(response.read())


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.respond(b"healthy")

    def do_POST(self) -> None:
        time.sleep(float(self.path[1:]))
        self.respond(call())

    def respond(self, body: bytes) -> None:
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if sys.argv[1:] == ["once"]:
    call()
else:
    socketserver.ThreadingTCPServer(("127.0.0.1", 8080), Handler).serve_forever()
