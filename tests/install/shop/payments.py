"""The outside API: serves HTTPS with the files in the current directory, and prints a line for each charge."""

import ssl
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        print(self.headers["Host"] + self.path + "\n", end="", flush=True)
        self.send_response(204)
        self.end_headers()

    def log_request(self, *_: object) -> None:
        pass


context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("dc1-server-consul-0.pem", "dc1-server-consul-0-key.pem")
server = ThreadingHTTPServer(("10.0.0.50", 443), Handler)
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
