"""A gRPC server with default settings whose streams send nothing, not even headers, for a number of seconds."""

import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import grpc


def wait(_request: bytes, _context: grpc.ServicerContext) -> Iterator[bytes]:
    time.sleep(int(sys.argv[1]))
    yield b"awake"


handler = grpc.method_handlers_generic_handler("Quiet", {"Wait": grpc.unary_stream_rpc_method_handler(wait)})
server = grpc.server(ThreadPoolExecutor(4), [handler])
port = server.add_insecure_port("127.0.0.1:0")
server.start()
print(port, flush=True)
server.wait_for_termination()
