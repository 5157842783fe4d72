"""An application without shutdown code. Each POST waits as long as it asks, and then calls an upstream."""

import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.respond(b"done")

    def do_POST(self) -> None:
        time.sleep(int(self.rfile.read(int(self.headers["Content-Length"]))) / 1000)
        with urlopen("http://127.0.0.1:9101/") as response:
            self.respond(response.read())

    def respond(self, body: bytes) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, *_: object) -> None:
        pass


ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer(("127.0.0.1", 8080), Handler).serve_forever()
