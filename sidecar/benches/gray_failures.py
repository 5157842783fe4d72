#!/usr/bin/env python3
"""What callers suffer when an instance is broken but still passes its health check: the sidecar beside Envoy and HAProxy.

    sidecar/benches/gray_failures.py BIN_DIR [--envoy PATH] [--seconds 12] [--rates 10,100] [--only NAME,...] [--instances 5] [--latency 10]

Each proxy has instances of its own, and all are called at the same time, at a fixed rate. The fault begins after one second.
A call is bad if it fails, gets a 5xx, or takes more than ten times the usual latency; callers give up after half a
second. The table has the bad calls in percent of those made during the fault. The sidecar has its defaults. Envoy has
least_request, outlier detection and retries of failed connections; HAProxy has leastconn, `observe layer7` and redispatch.
No proxy repeats a request after a 5xx. A proxy that is not installed is left out; `cargo verify install` installs both.
BIN_DIR has the binaries `callboard` and `callboard-sidecar`. Everything runs on loopback.
"""
import argparse, asyncio, glob, json, os, random, shutil, socket, subprocess, tempfile, time, urllib.request

PATIENCE = 0.5
SCENARIOS = {
    "healthy": "no fault",
    "fast-500": "one instance responds with 500 at once",
    "half-500": "one instance responds to every second request with 500",
    "hung": "one instance reads requests and never responds",
    "slow": "one instance is twenty times slower",
    "reset": "one instance closes the connection after reading a request",
    "bad-path": "every instance responds with 500 to half of the calls, by path; only the other calls count",
    "weights": "no fault; the first instance has weight 3; the figure is its distance from its share, in points",
}


def free_port():
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return listener.getsockname()[1]


class Instance:
    def __init__(self, latency, weight):
        self.latency, self.weight, self.fault, self.calls = latency, weight, None, 0

    async def start(self):
        self.server = await asyncio.start_server(self.serve, "127.0.0.1", 0)
        self.port = self.server.sockets[0].getsockname()[1]

    async def serve(self, reader, writer):
        try:
            while True:
                path = (await reader.readuntil(b"\r\n\r\n")).split(b" ")[1]
                status = 200 if path in (b"/", b"/bad") else 404
                self.calls += status == 200
                if self.fault == "hung":
                    await reader.read()
                if self.fault in ("hung", "reset"):
                    return
                if self.fault == "fast-500" or self.fault == "half-500" and self.calls % 2 or path == b"/bad":
                    status = 500
                elif status == 200:
                    await asyncio.sleep(self.latency * (20 if self.fault == "slow" else 1))
                writer.write(b"HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n" % status)
        except (OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            pass
        finally:
            writer.close()


def sidecar(args, directory, port, instances):
    name = "web-%d" % port
    for one in instances:
        body = {"Name": name, "ID": "web-%d" % one.port, "Address": "127.0.0.1", "Port": one.port, "Weights": {"Passing": one.weight, "Warning": 1}}
        urllib.request.urlopen(urllib.request.Request(args.control + "/v1/agent/service/register", json.dumps(body).encode(), method="PUT"))
    return [args.bin_dir + "/callboard-sidecar", "--control", args.control, "--upstream", "%s=127.0.0.1:%d" % (name, port)]


def envoy(args, directory, port, instances):
    at = lambda port: {"address": {"socket_address": {"address": "127.0.0.1", "port_value": port}}}
    kind = "type.googleapis.com/envoy.extensions.filters."
    route = {"match": {"prefix": "/"}, "route": {"cluster": "web", "retry_policy": {"retry_on": "connect-failure,reset", "num_retries": 2}}}
    manager = {"@type": kind + "network.http_connection_manager.v3.HttpConnectionManager", "stat_prefix": "web",
               "route_config": {"virtual_hosts": [{"name": "web", "domains": ["*"], "routes": [route]}]},
               "http_filters": [{"name": "router", "typed_config": {"@type": kind + "http.router.v3.Router"}}]}
    endpoints = [{"endpoint": at(one.port), "load_balancing_weight": one.weight} for one in instances]
    cluster = {"name": "web", "lb_policy": "LEAST_REQUEST", "outlier_detection": {"max_ejection_percent": 50},
               "load_assignment": {"cluster_name": "web", "endpoints": [{"lb_endpoints": endpoints}]}}
    listener = {**at(port), "filter_chains": [{"filters": [{"name": "http", "typed_config": manager}]}]}
    with open(directory + "/envoy.json", "w") as file:
        json.dump({"static_resources": {"listeners": [listener], "clusters": [cluster]}}, file)
    return [args.envoy, "-c", file.name, "--concurrency", "1", "--disable-hot-restart"]


def haproxy(args, directory, port, instances):
    lines = ["global", "nbthread 1", "defaults", "mode http", "timeout connect 2s", "timeout client 60s", "timeout server 60s",
             "option redispatch 1", "retry-on conn-failure empty-response", "listen web", "bind 127.0.0.1:%d" % port, "balance leastconn"]
    lines += ["server s%d 127.0.0.1:%d weight %d check observe layer7 error-limit 5 on-error mark-down" % (one.port, one.port, one.weight)
              for one in instances]
    with open(directory + "/haproxy.cfg", "w") as file:
        file.write("\n".join(lines) + "\n")
    return ["haproxy", "-db", "-f", file.name]


async def call(port, idle, path):
    """Returns the status, or 0."""
    writer = None
    try:
        async with asyncio.timeout(PATIENCE):
            reader, writer = idle.pop() if idle else await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"GET %s HTTP/1.1\r\nHost: web\r\n\r\n" % path)
            head = await reader.readuntil(b"\r\n\r\n")
    except (OSError, asyncio.IncompleteReadError):
        head = b"HTTP/1.1 000"
    if b"content-length: 0\r\n" in head.lower() and b"connection: close" not in head.lower():
        idle.append((reader, writer))
    elif writer:
        writer.close()
    return int(head[9:12])


async def measure(args, proxy, scenario, rate, all_started):
    instances = [Instance(args.latency / 1000, 3 if scenario == "weights" and at == 0 else 1) for at in range(args.instances)]
    for one in instances:
        await one.start()
    port, idle, draws = free_port(), [], random.Random(args.seed)

    async def is_bad(path):
        began = time.monotonic()
        return await call(port, idle, path) != 200 or time.monotonic() - began > args.latency / 100

    with tempfile.TemporaryDirectory() as directory:
        process = subprocess.Popen(proxy(args, directory, port, instances), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            for _ in range(200):
                if await call(port, idle, b"/") == 200:
                    break
                await asyncio.sleep(0.1)
            else:
                raise SystemExit(proxy.__name__ + " does not respond")
            await all_started.wait()
            began, counted, others = time.monotonic(), [], []
            for number in range(rate * (1 + args.seconds)):
                await asyncio.sleep(began + number / rate - time.monotonic())
                if number == rate:
                    instances[draws.randrange(len(instances))].fault = scenario
                path = b"/bad" if scenario == "bad-path" and number >= rate and draws.random() < 0.5 else b"/"
                (counted if number >= rate and path == b"/" else others).append(asyncio.create_task(is_bad(path)))
            bad = await asyncio.gather(*counted)
            await asyncio.gather(*others)
        finally:
            process.kill()
            process.wait()
            for one in instances:
                one.server.close()
    if scenario == "weights":
        return abs(100 * instances[0].calls / sum(one.calls for one in instances) - 300 / (len(instances) + 2))
    return 100 * sum(bad) / len(bad)


async def table(args):
    proxies = [sidecar] + [envoy] * bool(args.envoy) + [haproxy] * bool(shutil.which("haproxy"))
    rates = [int(rate) for rate in args.rates.split(",")]
    print("%-10s %8s" % ("scenario", "calls/s") + "".join("%9s" % proxy.__name__ for proxy in proxies))
    for scenario in args.only.split(","):
        all_started = asyncio.Barrier(len(proxies) * len(rates))
        figures = await asyncio.gather(*(measure(args, proxy, scenario, rate, all_started) for rate in rates for proxy in proxies))
        for at, rate in enumerate(rates):
            print("%-10s %8d" % (scenario, rate) + "".join("%9.1f" % figure for figure in figures[at * len(proxies):][:len(proxies)]), flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter,
                                     epilog="\n".join("%-9s %s" % row for row in SCENARIOS.items()))
    parser.add_argument("bin_dir")
    cache = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    installed = max(glob.glob(glob.escape(cache) + "/callboard-tests/envoy-*/bin/envoy"), key=os.path.getmtime, default=None)
    parser.add_argument("--envoy", default=shutil.which("envoy") or installed)
    parser.add_argument("--only", default=",".join(SCENARIOS))
    parser.add_argument("--rates", default="10,100")
    for name, default in ("seconds", 12), ("instances", 5), ("latency", 10), ("seed", 1):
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
