"""gRPC's own balancer with the services of a control node.

Usage: python grpc_xds.py PART HTTP_ADDRESS [PROXY]        prints `done`

The bootstrap file is in GRPC_XDS_BOOTSTRAP_CONFIG. `calls` calls the service `greeter` for each line of input, with the
line as the header `x-user`, and prints the answers. `restart` prints `kill` and waits for a line when the node is to be
killed and started again; `hashing` prints which instance serves each user.
"""

import collections
import json
import sys
import threading
import time
import urllib.request
from concurrent import futures

import grpc

LIMIT = 20


def put(path, body=None):
    data = json.dumps(body).encode() if body is not None else b""
    urllib.request.urlopen(urllib.request.Request(f"http://{sys.argv[2]}{path}", data=data, method="PUT")).read()


class Instance:
    """A server that answers with its name, and is registered with a check."""

    def __init__(self, service, name, **fields):
        self.name, self.fails, self.pause = name, False, 0
        self.open = threading.Event()
        self.open.set()
        handler = grpc.unary_unary_rpc_method_handler(self.answer)
        self.server = grpc.server(futures.ThreadPoolExecutor(16))
        self.server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("demo.Greeter", {"Hello": handler}),))
        self.port = self.server.add_insecure_port("127.0.0.1:0")
        self.server.start()
        self.service, self.fields = service, fields
        self.register()

    def register(self, **fields):
        check = {"CheckID": self.name, "TTL": "1h", "Status": "passing"}
        row = {"Name": self.service, "ID": self.name, "Address": "127.0.0.1", "Port": self.port, "Check": check}
        put("/v1/agent/service/register", row | self.fields | fields)

    def answer(self, request, context):
        self.open.wait()
        time.sleep(self.pause)
        if self.fails:
            context.abort(grpc.StatusCode.UNAVAILABLE, "told to fail")
        return self.name.encode()

    def turn(self, status):
        put(f"/v1/agent/check/{status}/{self.name}")


class Caller:
    def __init__(self, service, read=None):
        channel = grpc.insecure_channel(sys.argv[3] if len(sys.argv) > 3 else f"xds:///{service}")
        self.call = channel.unary_unary("/demo.Greeter/Hello", response_deserializer=read)

    def once(self, **metadata):
        try:
            # Binary metadata has other rules, so names are plain.
            pairs = [(name.replace("_", "-"), value) for name, value in metadata.items()]
            return self.call(b"", timeout=10, metadata=pairs).decode()
        except grpc.RpcError as error:
            return f"{error.code().name}: {error.details()}"

    def count(self, calls=100, **metadata):
        return collections.Counter(self.once(**metadata) for _ in range(calls))


def until(what, state):
    """Waits for a state, and fails with the last one."""
    end = time.monotonic() + LIMIT
    while True:
        found = state()
        if found is True:
            return
        if time.monotonic() > end:
            raise AssertionError(f"{what}: {found}")
        time.sleep(0.02)


def until_count(what, caller, check, **metadata):
    def state():
        found = caller.count(**metadata)
        return check(found) or found

    until(what, state)


def near(part, whole, share, slack=0.12):
    return abs(part / whole - share) < slack


def under_load(caller, change):
    """Calls from four threads before, while and after something changes, and returns what failed."""
    over, results = threading.Event(), []

    def load():
        while not over.is_set():
            results.append(caller.once())

    def more_calls():
        enough = len(results) + 100
        until("a hundred more calls have ended", lambda: len(results) >= enough)

    threads = [threading.Thread(target=load) for _ in range(4)]
    for thread in threads:
        thread.start()
    try:
        more_calls()
        change()
        more_calls()
    finally:
        over.set()
        for thread in threads:
            thread.join()
    return collections.Counter(answer for answer in results if ":" in answer)


def rules():
    a, b, c = (Instance("greeter", name) for name in "abc")
    caller = Caller("greeter")
    until_count("all instances are called alike", caller, lambda it: all(near(it[n], 100, 1 / 3) for n in "abc"))
    assert Caller("greeter:50051").once() in "abc", "the port of an address is no part of the service"
    a.turn("fail")
    until_count("a critical instance is not called", caller, lambda it: it["a"] == 0 and it["b"] + it["c"] == 100)
    a.turn("pass")
    a.register(Weights={"Passing": 3, "Warning": 1})
    until_count("weights are followed", caller, lambda it: near(it["a"], 100, 0.6))
    a.turn("warn")
    until_count("so is the weight for a warning", caller, lambda it: near(it["a"], 100, 1 / 3))
    a.turn("pass")

    put("/v1/config", {"Kind": "service-defaults", "Name": "greeter", "Protocol": "grpc"})
    put("/v1/config", {"Kind": "service-defaults", "Name": "spare", "Protocol": "grpc"})
    subsets = {name: {"Filter": f"Service.ID == {name}"} for name in "ab"}
    put("/v1/config", {"Kind": "service-resolver", "Name": "greeter", "Subsets": subsets})
    split = lambda share: put("/v1/config", {"Kind": "service-splitter", "Name": "greeter", "Splits": [
        {"Weight": share, "ServiceSubset": "a"}, {"Weight": 100 - share, "ServiceSubset": "b"}]})
    split(80)
    until_count("calls are split", caller, lambda it: near(it["a"], 100, 0.8) and it["a"] + it["b"] == 100)

    def fifty():
        for number in range(50):
            split(number + 10)

    failed = under_load(caller, fifty)
    assert not failed, failed

    canary = {"Match": {"HTTP": {"Header": [{"Name": "x-canary", "Exact": "1"}]}}, "Destination": {"ServiceSubset": "b"}}
    reads = {"Match": {"HTTP": {"Methods": ["GET"]}}, "Destination": {"ServiceSubset": "a"}}
    put("/v1/config", {"Kind": "service-router", "Name": "greeter", "Routes": [reads, canary]})
    until_count("a route by header is followed, one for GET is not", caller, lambda it: it["b"] == 100, x_canary="1")
    for kind in ("service-router", "service-splitter"):
        urllib.request.urlopen(urllib.request.Request(f"http://{sys.argv[2]}/v1/config/{kind}/greeter", method="DELETE"))

    Instance("spare", "s")
    put("/v1/config", {"Kind": "service-resolver", "Name": "greeter", "Failover": {"*": {"Service": "spare"}}})
    for instance in (a, b, c):
        instance.turn("fail")
    until_count("the failover is called", caller, lambda it: it["s"] == 100)
    for instance in (a, b, c):
        instance.turn("pass")
    until_count("and left again", caller, lambda it: it["s"] == 0 and sum(it[n] for n in "abc") == 100)

    limits = {"Defaults": {"Limits": {"MaxConcurrentRequests": 2}}}
    put("/v1/config", {"Kind": "service-defaults", "Name": "greeter", "Protocol": "grpc", "UpstreamConfig": limits})

    def at_once():
        for instance in (a, b, c):
            instance.pause = 0.5
        with futures.ThreadPoolExecutor(8) as pool:
            answers = list(pool.map(lambda _: caller.once(), range(8)))
        for instance in (a, b, c):
            instance.pause = 0
        refused = [answer for answer in answers if "circuit breaker" in answer]
        return len(refused) == 6 or answers

    until("calls above the limit are refused", at_once)
    eject = {"Defaults": {"PassiveHealthCheck": {"Interval": "1s", "MaxFailures": 5, "MaxEjectionPercent": 50}}}
    put("/v1/config", {"Kind": "service-defaults", "Name": "greeter", "Protocol": "grpc", "UpstreamConfig": eject})
    a.fails = True
    until_count("a failing instance is ejected", caller, lambda it: it["b"] + it["c"] == 100)

    put("/v1/config", {"Kind": "service-resolver", "Name": "greeter", "LoadBalancer": {"Policy": "least_request"}})
    a.fails = False
    until_count("least request has a substitute", caller, lambda it: sum(it[n] for n in "abc") == 100)
    later = Caller("later")
    with futures.ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(lambda: later.call(b"", timeout=LIMIT, wait_for_ready=True))
        time.sleep(0.2)
        Instance("later", "l")
        assert waiting.result() == b"l", "a call waits for the first instance"


def zones():
    instances = [Instance("greeter", f"{zone}{n}", Meta={"zone": zone}) for zone in "xy" for n in range(2)]
    caller = Caller("greeter")
    until_count("the own zone is preferred", caller, lambda it: it["x0"] + it["x1"] == 100)
    for instance in instances[:2]:
        instance.turn("fail")
    until_count("the other zone takes over", caller, lambda it: it["y0"] + it["y1"] == 100)
    for instance in instances[:2]:
        instance.turn("pass")
    until_count("the own zone is back", caller, lambda it: it["x0"] + it["x1"] == 100)
    for instance in instances[:2]:
        instance.server.stop(0)
    until_count("a dead zone is left, although its checks pass", caller, lambda it: it["y0"] + it["y1"] == 100)
    for number in range(200):
        put("/v1/agent/service/register", {"Name": f"s{number}", "Address": "127.0.0.1", "Port": instances[2].port})
    callers = [Caller(f"s{number}") for number in range(200)]
    assert all(one.once() == "y0" for one in callers), "one process calls 200 services"


def restart():
    a, b = Instance("greeter", "a"), Instance("greeter", "b")
    caller = Caller("greeter")
    until_count("the instances are called", caller, lambda it: it["a"] + it["b"] == 100)

    def node_restarts():
        print("kill", flush=True)
        sys.stdin.readline()

    failed = under_load(caller, node_restarts)
    assert not failed, failed
    # A node without a data folder has lost everything: calls go on until the instances are registered again.
    failed = under_load(caller, lambda: time.sleep(1))
    assert not failed, failed


def hashing():
    instances = [Instance("greeter", name) for name in "abcde"]
    source = {"Field": "header", "FieldValue": "x-user"}
    balancer = {"Policy": "ring_hash", "HashPolicies": [source]}
    put("/v1/config", {"Kind": "service-defaults", "Name": "greeter", "Protocol": "grpc"})
    put("/v1/config", {"Kind": "service-resolver", "Name": "greeter", "LoadBalancer": balancer})
    caller = Caller("greeter")
    until_count("a user stays at an instance", caller, lambda it: len(it) == 1, x_user="u")
    # The ring is complete when every instance is connected.
    served = {f"user-{number}": caller.once(x_user=f"user-{number}") for number in range(200)}
    served = {user: caller.once(x_user=user) for user in served}
    print(json.dumps({"ports": {one.name: one.port for one in instances}, "served": served}), flush=True)
    instances[0].register(Weights={"Passing": 8, "Warning": 1})
    share = lambda: near(sum(caller.once(x_user=user) == "a" for user in served), len(served), 8 / 12, slack=0.2)
    until("the ring follows weights", share)


def ports():
    one, other = Instance("api", "one"), Instance("api", "other")
    one.register(Ports=[{"Name": "http", "Port": one.port, "Default": True}, {"Name": "admin", "Port": other.port}])
    for port, name in [("http", "one"), ("admin", "other")]:
        seen = Caller(f"api.service.{port}.port.consul").count(20)
        assert seen == {name: 20}, seen


def names():
    instances = [Instance("greeter", name) for name in "abc"] + [Instance("spare", "s")]
    put("/v1/config", {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "grpc"}})
    balancer = {"Policy": "ring_hash", "HashPolicies": [{"Field": "header", "FieldValue": "X-User"}]}
    put("/v1/config", {"Kind": "service-resolver", "Name": "greeter", "LoadBalancer": balancer})
    canary = {"Match": {"HTTP": {"Header": [{"Name": "X-Canary", "Exact": "1"}]}}, "Destination": {"Service": "spare"}}
    put("/v1/config", {"Kind": "service-router", "Name": "greeter", "Routes": [canary]})
    caller = Caller("greeter")
    stays = lambda it: sum(it[one.name] > 0 for one in instances[:3]) == 1
    until_count("a user stays at an instance", caller, stays, x_user="u")
    until_count("the route is followed", caller, lambda it: it["s"] == 100, x_canary="1")
    splits = [{"Weight": 50, "Service": "spare"}, {"Weight": 50}]
    put("/v1/config", {"Kind": "service-splitter", "Name": "greeter", "Splits": splits})
    until_count("a user stays behind the second split", caller, lambda it: it["s"] > 0 and stays(it), x_user="u")


def unlimited():
    instances = [Instance("greeter", name) for name in "ab"]
    caller = Caller("greeter")
    until_count("the instances are called", caller, lambda it: it["a"] > 0 and it["b"] > 0)
    for instance in instances:
        instance.open.clear()
    waiting = [caller.call.future(b"", timeout=60) for _ in range(1100)]
    for instance in instances:
        instance.open.set()
    assert {call.result() for call in waiting} == {b"a", b"b"}


def ejection():
    instances = [Instance("greeter", name) for name in "abcde"]
    eject = {"Defaults": {"PassiveHealthCheck": {"Interval": "1s", "MaxFailures": 2}}}
    put("/v1/config", {"Kind": "service-defaults", "Name": "greeter", "Protocol": "grpc", "UpstreamConfig": eject})
    for instance in instances[:2]:
        instance.fails = True
    until_count("both failing instances are ejected", Caller("greeter"), lambda it: set(it) == set("cde"))


def release():
    old = Instance("greeter", "a", Meta={"version": "1"})
    caller = Caller("greeter")
    plan = {"Version": "2", "Steps": [20], "StepTime": "1h"}
    put("/v1/release/greeter?prepare", plan)
    Instance("greeter", "b", Meta={"version": "2"})
    assert caller.count()["a"] == 100, "a prepared version is not called"

    def steps():
        put("/v1/release/greeter", plan)
        until_count("calls are split", caller, lambda it: near(it["b"], 100, 0.2))
        put("/v1/release/greeter?promote")
        until_count("a promoted version has all calls", caller, lambda it: it["b"] == 100)
        put("/v1/release/greeter?abort")
        until_count("an aborted version has none", caller, lambda it: it["a"] == 100)

    failed = under_load(caller, steps)
    assert not failed, failed
    old.turn("fail")
    until_count("unless it is the only one", caller, lambda it: it["b"] == 100)


def calls():
    # The answer is a google.protobuf.StringValue: a tag, the length, and the text.
    caller = Caller("greeter", read=lambda message: message[2:])
    for line in sys.stdin:
        print(caller.once(x_user=line.strip()), flush=True)


PARTS = (calls, rules, zones, restart, hashing, names, ports, unlimited, ejection, release)
{part.__name__: part for part in PARTS}[sys.argv[1]]()
print("done", flush=True)
