#!/usr/bin/env python3
"""What callers suffer when an instance is broken but still passes its health check: the sidecar beside Envoy and HAProxy.

    sidecar/benches/gray_failures.py BIN_DIR [--envoy PATH] [--seconds 30] [--rates 10,100] [--only NAME,...] [--instances 5] [--latency 10]

Each proxy has instances of its own, and all are called at the same random times. The fault begins after one second.
A call is bad unless it gets status 200 and its whole body within ten times the usual latency; callers give up after half a
second. The table has the bad calls in percent of those made during the fault. The sidecar has its defaults. Envoy has
least_request, outlier detection and retries of failed connections; HAProxy has leastconn, `observe` and redispatch.
"turns" calls the instances in turn, without a proxy.
No proxy repeats a request after a 5xx. A proxy that is not installed is left out; `cargo verify install` installs both.
BIN_DIR has the binaries `callboard` and `callboard-sidecar`. Everything runs on loopback.
"""
import argparse, asyncio, dataclasses, glob, itertools, json, os, random, shutil, socket, subprocess, tempfile, time, urllib.request

PATIENCE = 0.5


@dataclasses.dataclass
class Scenario:
    text: str
    fault: str = ""
    broken: int = 1
    instances: int = 0  # This and the next two: 0 for the value of the flag.
    latency: int = 0
    rate: int = 0
    callers: int = 1
    standby: int = 0
    tcp: bool = False


SCENARIOS = {
    "healthy": Scenario("no fault"),
    "fast-500": Scenario("one instance responds with 500 at once", "500"),
    "half-500": Scenario("one instance responds to every second request with 500", "half"),
    "hung": Scenario("one instance reads requests and never responds", "hung"),
    "slow": Scenario("one instance is twenty times slower", "slow"),
    "reset": Scenario("one instance closes the connection after reading a request", "close"),
    "bad-path": Scenario("every instance responds with 500 to half of the calls, by path; only the other calls count"),
    "weights": Scenario("no fault; the first instance has weight 3; the figure is its distance from its share, in points"),
    "fast-404": Scenario("one of three responds with 404 at once; the others take 300 ms", "404", instances=3, latency=300),
    "fast-429": Scenario("one instance responds with 429 at once", "429"),
    "no-body": Scenario("one instance sends the headers and never the body", "stall"),
    "fleet": Scenario("24 callers with a call every 2 s each; one instance responds with 500", "500", rate=12, callers=24),
    "most-500": Scenario("seven of ten respond with 500", "500", broken=7, instances=10),
    "tcp-close": Scenario("TCP: one instance closes without a byte", "close", tcp=True),
    "tcp-hung": Scenario("TCP: one instance never responds", "hung", tcp=True),
    "local-500": Scenario("both instances respond with 500; a failover target is healthy", "500", broken=2, instances=2, standby=2),
    "local-hung": Scenario("both instances hang; a failover target is healthy", "hung", broken=2, instances=2, standby=2),
}
PORTS = set()


def free_port() -> int:
    """Returns a port below the ephemeral range, so that no other socket takes it before its proxy starts."""
    for port in random.sample(sorted(set(range(20000, 30000)) - PORTS), 100):
        with socket.socket() as listener:
            try:
                listener.bind(("127.0.0.1", port))
            except OSError:
                continue
        PORTS.add(port)
        return port
    raise SystemExit("no free port")


class Instance:
    def __init__(self, latency, weight):
        self.latency, self.weight, self.fault, self.calls = latency, weight, "", 0

    async def start(self):
        self.server = await asyncio.start_server(self.serve, "127.0.0.1", 0)
        self.port = self.server.sockets[0].getsockname()[1]

    async def serve(self, reader, writer):
        try:
            while True:
                path = (await reader.readuntil(b"\r\n\r\n")).split(b" ")[1]
                status = 200
                self.calls += 1
                if self.fault == "stall":
                    writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n")
                if self.fault in ("hung", "stall"):
                    await reader.read()
                if self.fault in ("hung", "stall", "close"):
                    return
                if self.fault == "half" and self.calls % 2 or path == b"/bad":
                    status = 500
                elif self.fault.isdigit():
                    status = int(self.fault)
                else:
                    await asyncio.sleep(self.latency * (20 if self.fault == "slow" else 1))
                writer.write(b"HTTP/1.1 %d X\r\nContent-Length: 2\r\n\r\nok" % status)
        except (OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            pass
        finally:
            writer.close()


def sidecar(args, directory, port, instances, standby, tcp):
    name = "web-" + os.path.basename(directory).replace("_", "x")
    put = lambda path, body: urllib.request.urlopen(urllib.request.Request(args.control + path, json.dumps(body).encode(), method="PUT"))
    for one in instances + standby:
        put("/v1/agent/service/register", {"Name": name + "-standby" * (one in standby), "ID": "web-%d" % one.port, "Address": "127.0.0.1",
                                           "Port": one.port, "Weights": {"Passing": one.weight, "Warning": 1}})
    if standby:
        put("/v1/config", {"Kind": "service-resolver", "Name": name, "Failover": {"*": {"Service": name + "-standby"}}})
    return [args.bin_dir + "/callboard-sidecar", "--control", args.control, "--upstream", "%s=127.0.0.1:%d" % (name, port) + ",protocol=tcp" * tcp]


def turns():
    """Stands for calls without a proxy."""


def envoy(args, directory, port, instances, standby, tcp):
    at = lambda port: {"address": {"socket_address": {"address": "127.0.0.1", "port_value": port}}}
    kind = "type.googleapis.com/envoy.extensions.filters."
    route = {"match": {"prefix": "/"}, "route": {"cluster": "web", "retry_policy": {"retry_on": "connect-failure,reset", "num_retries": 2}}}
    manager = {"@type": kind + "network.http_connection_manager.v3.HttpConnectionManager", "stat_prefix": "web",
               "route_config": {"virtual_hosts": [{"name": "web", "domains": ["*"], "routes": [route]}]},
               "http_filters": [{"name": "router", "typed_config": {"@type": kind + "http.router.v3.Router"}}]}
    if tcp:
        manager = {"@type": kind + "network.tcp_proxy.v3.TcpProxy", "stat_prefix": "web", "cluster": "web", "max_connect_attempts": 3}
    endpoints = [{"priority": priority, "lb_endpoints": [{"endpoint": at(one.port), "load_balancing_weight": one.weight} for one in group]}
                 for priority, group in enumerate([instances, standby]) if group]
    cluster = {"name": "web", "lb_policy": "LEAST_REQUEST", "outlier_detection": {"max_ejection_percent": 50},
               "load_assignment": {"cluster_name": "web", "endpoints": endpoints}}
    listener = {**at(port), "filter_chains": [{"filters": [{"name": "http", "typed_config": manager}]}]}
    with open(directory + "/%d.json" % port, "w") as file:
        json.dump({"static_resources": {"listeners": [listener], "clusters": [cluster]}}, file)
    return [args.envoy, "-c", file.name, "--concurrency", "1", "--disable-hot-restart"]


def haproxy(args, directory, port, instances, standby, tcp):
    lines = ["global", "nbthread 1", "defaults", "timeout connect 2s", "timeout client 60s", "timeout server 60s", "option redispatch 1"]
    lines += ["mode tcp"] if tcp else ["mode http", "retry-on conn-failure empty-response"]
    lines += ["listen web", "bind 127.0.0.1:%d" % port, "balance leastconn"]
    lines += ["server s%d 127.0.0.1:%d weight %d check observe layer%d error-limit 5 on-error mark-down" % (one.port, one.port, one.weight, 4 if tcp else 7)
              + " backup" * (one in standby) for one in instances + standby]
    with open(directory + "/%d.cfg" % port, "w") as file:
        file.write("\n".join(lines) + "\n")
    return ["haproxy", "-db", "-f", file.name]


async def call(port, idle, path):
    """Returns the status, or 0. Without `idle`, each call has its own connection."""
    writer = None
    try:
        async with asyncio.timeout(PATIENCE):
            reader, writer = idle.pop() if idle else await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"GET %s HTTP/1.1\r\nHost: web\r\n\r\n" % path)
            head = await reader.readuntil(b"\r\n\r\n")
            if b"content-length: 2\r\n" in head.lower():
                await reader.readexactly(2)
    except (OSError, asyncio.IncompleteReadError):
        head = b"HTTP/1.1 000"
    if idle is not None and b"content-length: 2\r\n" in head.lower() and b"connection: close" not in head.lower():
        idle.append((reader, writer))
    elif writer:
        writer.close()
    return int(head[9:12])


async def measure(args, proxy, name, rate, all_started):
    scenario, draws, processes = SCENARIOS[name], random.Random(args.seed), []
    latency = (scenario.latency or args.latency) / 1000
    instances = [Instance(latency, 3 if name == "weights" and at == 0 else 1) for at in range(scenario.instances or args.instances)]
    standby = [Instance(latency, 1) for _ in range(scenario.standby)]
    for one in instances + standby:
        await one.start()
    ports = [one.port for one in instances for _ in range(one.weight)] if proxy is turns else [free_port() for _ in range(scenario.callers)]
    idle = {port: None if scenario.tcp else [] for port in ports}

    async def is_bad(port, path):
        began = time.monotonic()
        return await call(port, idle[port], path) != 200 or time.monotonic() - began > latency * 10

    with tempfile.TemporaryDirectory() as directory:
        try:
            for port in [] if proxy is turns else ports:
                command = proxy(args, directory, port, instances, standby, scenario.tcp)
                processes.append(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
                for _ in range(200):
                    if await call(port, idle[port], b"/") == 200:
                        break
                    await asyncio.sleep(0.1)
                else:
                    raise SystemExit(proxy.__name__ + " does not respond")
            await all_started.wait()
            due, counted, others = time.monotonic(), [], []
            for number, port in zip(range(rate * (1 + args.seconds)), itertools.cycle(ports)):
                due += draws.expovariate(rate)
                await asyncio.sleep(due - time.monotonic())
                if number == rate:
                    for one in draws.sample(instances, scenario.broken):
                        one.fault = scenario.fault
                path = b"/bad" if name == "bad-path" and number >= rate and draws.random() < 0.5 else b"/"
                (counted if number >= rate and path == b"/" else others).append(asyncio.create_task(is_bad(port, path)))
            bad = await asyncio.gather(*counted)
            await asyncio.gather(*others)
        finally:
            for process in processes:
                process.kill()
                process.wait()
            for one in instances + standby:
                one.server.close()
    if name == "weights":
        return abs(100 * instances[0].calls / sum(one.calls for one in instances) - 300 / (len(instances) + 2))
    return 100 * sum(bad) / len(bad)


async def table(args):
    proxies = [sidecar] + [envoy] * bool(args.envoy) + [haproxy] * bool(shutil.which("haproxy")) + [turns]
    print("%-10s %8s" % ("scenario", "calls/s") + "".join("%9s" % proxy.__name__ for proxy in proxies))
    for name in args.only.split(","):
        rates = [SCENARIOS[name].rate] if SCENARIOS[name].rate else [int(rate) for rate in args.rates.split(",")]
        all_started = asyncio.Barrier(len(proxies) * len(rates))
        figures = await asyncio.gather(*(measure(args, proxy, name, rate, all_started) for rate in rates for proxy in proxies))
        for at, rate in enumerate(rates):
            print("%-10s %8d" % (name, rate) + "".join("%9.1f" % figure for figure in figures[at * len(proxies):][:len(proxies)]), flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter,
                                     epilog="\n".join("%-10s %s" % (name, row.text) for name, row in SCENARIOS.items()))
    parser.add_argument("bin_dir")
    cache = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    installed = max(glob.glob(glob.escape(cache) + "/callboard-tests/envoy-*/bin/envoy"), key=os.path.getmtime, default=None)
    parser.add_argument("--envoy", default=shutil.which("envoy") or installed)
    parser.add_argument("--only", default=",".join(SCENARIOS))
    parser.add_argument("--rates", default="10,100")
    for name, default in ("seconds", 30), ("instances", 5), ("latency", 10), ("seed", 1):
        parser.add_argument("--" + name, type=int, default=default)
    args = parser.parse_args()
    ports = {name: free_port() for name in ("http", "dns", "server", "serf_lan")}
    args.control = "http://127.0.0.1:%d" % ports["http"]
    settings = "ports { grpc = -1 serf_wan = -1 %s }" % " ".join("%s = %d" % row for row in ports.items())
    node = subprocess.Popen([args.bin_dir + "/callboard", "agent", "-dev", "-bind", "127.0.0.1", "-hcl", settings], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        for _ in range(100):
            try:
                urllib.request.urlopen(args.control + "/v1/catalog/nodes")
                break
            except OSError:
                time.sleep(0.1)
        asyncio.run(table(args))
    finally:
        node.kill()


if __name__ == "__main__":
    main()
