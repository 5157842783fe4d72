"""The API. A POST puts an order into the queue in Redis, and a GET counts the orders."""

import json
import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from redis import Redis

redis = Redis(os.environ["REDIS_HOST"], int(os.environ["REDIS_PORT"]))


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        if self.path == "/health":
            return self.respond("well")
        placed, paid = (int(count or 0) for count in redis.mget("placed", "paid"))
        self.respond(f"{placed} placed, {paid} paid")

    def do_POST(self) -> None:
        order = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        number = redis.incr("placed")
        redis.lpush("orders", json.dumps(order))
        self.respond(f"order {number}: {order['item']} for {order['cents']} cents")

    def respond(self, line: str) -> None:
        body = f"{line}\n".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, *_: object) -> None:
        """The sidecar logs the requests that fail."""


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
