"""Calls the service `users` with gRPC's own balancer, which gets the instances from a control node. Needs `grpcio`.

Start one or more instances with `cargo run --bin grpc -- --serve`, then:

    callboard grpc bootstrap > grpc.json
    GRPC_XDS_BOOTSTRAP=grpc.json python3 examples/grpc_client.py
"""

import grpc

# The standard health service, without generated code: field 1 of the response is 1.
SERVING = b"\x08\x01"

with grpc.insecure_channel("xds:///users") as channel:
    check = channel.unary_unary("/grpc.health.v1.Health/Check")
    for _ in range(10):
        answer = check(b"", timeout=10, wait_for_ready=True)
        print("answer:", "SERVING" if answer == SERVING else answer)
