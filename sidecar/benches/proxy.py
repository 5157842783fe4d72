#!/usr/bin/env python3
"""CPU per request, requests per second, latency and memory of the sidecar beside HAProxy, nginx, Envoy and its floor.

    cargo build --release --package callboard-sidecar --package callboard-floor
    cargo build --package callboard-control
    sidecar/benches/proxy.py target/release/callboard-sidecar --control target/debug/callboard --floor target/release/callboard-floor --envoy PATH

A response has 100 bytes and comes from nginx. Every proxy has one worker on CPU 0; the generator (wrk, or h2load for HTTP/2) and the
instance share CPU 1. All proxies run at once and are measured in turn, round by round, so that noise of the machine meets all of them
alike; the tables show medians, also of the ratios within each round. CPU is user and system time of the proxy's processes, all threads included. The sidecar follows a router
rule, starts a trace for each request, and has its metrics and its error log on. The floor is a bare proxy on the sidecar's libraries.
What is not installed is left out.

Tables: `mixed`, see MIXED; `http1`; `chunked`, the same with responses of no stated length; `http2`; `grpc`; `mtls`, calls over
HTTP/1.1 to an instance with TLS that verifies the proxy's certificate; `inbound`, the requests of `mixed` from outside to the
sidecar's inbound port; `inbound-http2`; `two-hops`, the requests of `mixed` through the caller's proxy and then the instance's, as with
`run --port auto`; and `edge`, the same through an edge without TLS.

With `--instructions DIRECTORY`, the sidecars, the floor and HAProxy run under callgrind, and the table has their instructions,
allocations and system calls for a request. That leaves out the work of the kernel, but also most of the noise. A sidecar that was built
with `--config profile.release.package.callboard-sidecar.strip=false` also gets a row for each layer: see account.py. The directory gets
the profiles.
"""

import argparse
import json
import os
import re
import resource
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable

import account

BODY = "x" * 100
TABLES = ["mixed", "http1", "chunked", "http2", "grpc", "mtls", "inbound", "inbound-http2", "two-hops", "edge"]
HTTP2_TABLES = ("http2", "grpc", "inbound-http2")
# The instructions of the sidecar as a multiple of the floor's, on x86-64. `--check` allows 5 % more.
FLOOR_RATIOS = {"mixed": 2.04, "inbound": 2.15, "http2": 1.49, "inbound-http2": 1.61}
GROWTH_MAX = 1.05
# A gRPC message: not compressed, 4 bytes long.
MESSAGE = b"\0\0\0\0\4abcd"
# The requests of `mixed`, in random order. A quarter each, independently: POST with 1 KB, a cookie of 2 KB, a chunked response.
MIXED = """local requests = {}
function init()
  for n = 0, 63 do
    local posts, is_large, is_chunked = n % 4 == 0, math.floor(n / 4) % 4 == 0, n < 16
    local headers = is_large and {Cookie = "a=" .. string.rep("c", 2048)} or {}
    requests[n + 1] = wrk.format(posts and "POST" or "GET", is_chunked and "/chunked" or "/", headers, posts and string.rep("b", 1024) or nil)
  end
end
function request() return requests[math.random(#requests)] end
"""


def free_port():
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return listener.getsockname()[1]


def wait_for(name, port):
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return
        time.sleep(0.05)
    sys.exit(f"{name} does not listen on its port")


class Processes:
    """Everything that was started, and the directory of its files."""

    def __init__(self):
        self.directory = tempfile.mkdtemp()
        self.started = []

    def write(self, name, text):
        path = f"{self.directory}/{name}"
        with open(path, "wb") as file:
            file.write(text if isinstance(text, bytes) else text.encode())
        return path

    def start(self, cpu, *command, output=subprocess.DEVNULL):
        command = ["taskset", "-c", str(cpu), *command]
        self.started.append(subprocess.Popen(command, stdout=output, stderr=subprocess.DEVNULL))
        return self.started[-1]

    def stop(self):
        for process in reversed(self.started):
            process.send_signal(signal.SIGTERM)
        for process in self.started:
            try:
                process.wait(5)
            except subprocess.TimeoutExpired:
                process.kill()
        self.started.clear()


class Registry:
    """A control node with the service `web`, its router, and certificates."""

    def __init__(self, processes, binary):
        flags = ["-dev", "-bind", "127.0.0.1", "-client", "127.0.0.1", "-http-port", "0", "-dns-port", "0",
                 "-server-port", "0", "-serf-lan-port", "0", "-serf-wan-port", "-1", "-grpc-port", "-1"]
        process = processes.start(1, binary, "agent", *flags, output=subprocess.PIPE)
        self.address = "http://" + json.loads(process.stdout.readline())["http"]

    def call(self, method, path, body=None):
        for _ in range(100):
            try:
                data = json.dumps(body).encode() if body else None
                request = urllib.request.Request(self.address + path, data, method=method)
                return json.loads(urllib.request.urlopen(request).read() or "null")
            except urllib.error.HTTPError:
                # No leader yet.
                time.sleep(0.1)
        sys.exit(f"{method} {path} failed")

    def list(self, port):
        self.call("PUT", "/v1/config", {"Kind": "service-defaults", "Name": "web", "Protocol": "http"})
        self.call("PUT", "/v1/config", {"Kind": "service-router", "Name": "web", "Routes": [
            {"Match": {"HTTP": {"Header": [{"Name": "x-canary", "Exact": "1"}]}}, "Destination": {"Service": "web"}}]})
        self.call("PUT", "/v1/agent/service/register", {"Name": "web", "Address": "127.0.0.1", "Port": port})

    def certificates(self, processes):
        root = self.call("GET", "/v1/connect/ca/roots")["Roots"][0]["RootCert"]
        files = {"root": processes.write("root.pem", root)}
        for service in ["web", "shop"]:
            leaf = self.call("GET", f"/v1/agent/connect/ca/leaf/{service}")
            files[service] = processes.write(f"{service}.pem", leaf["CertPEM"] + leaf["PrivateKeyPEM"])
        return files


NGINX = """daemon off; worker_processes 1; pid {directory}/{name}.pid; error_log /dev/null;
events {{ worker_connections 32768; }}
http {{ access_log off; keepalive_requests 100000000; keepalive_timeout 600s; client_body_temp_path {directory};
proxy_temp_path {directory}; fastcgi_temp_path {directory}; uwsgi_temp_path {directory}; scgi_temp_path {directory};
{http} }}"""

HAPROXY = """global
  nbthread 1
  maxconn {maxconn}
defaults
  mode http
  timeout connect 2s
  timeout client 600s
  timeout server 60s
  http-reuse always
frontend in
  bind 127.0.0.1:{port} {client}
  default_backend web
backend web
  server web-1 127.0.0.1:{instance} {server}
"""


def instance(table, port, files):
    """nginx as the instance."""
    listen = "http2" if table in HTTP2_TABLES else "ssl" if table == "mtls" else ""
    response = f"return 200 '{BODY}';"
    if table == "grpc":
        response = f"default_type application/grpc; add_trailer grpc-status 0 always; {response}"
    # A filter that may change the body makes its length unknown.
    chunked = f"sub_filter_types *; sub_filter y z; {response}"
    if table == "chunked":
        response = chunked
    tls = ""
    if table == "mtls":
        tls = f"ssl_certificate {files['web']}; ssl_certificate_key {files['web']}; " \
              f"ssl_client_certificate {files['root']}; ssl_verify_client on; "
    return f"server {{ listen 127.0.0.1:{port} {listen}; {tls}location / {{ {response} }} location /chunked {{ {chunked} }} }}"


def nginx(table, port, instance, files):
    """nginx as a proxy. It speaks HTTP/2 to instances only for gRPC."""
    listen, location = "", f"proxy_pass http{'s' if table == 'mtls' else ''}://web; proxy_http_version 1.1; " \
                           "proxy_set_header Connection '';"
    if table == "grpc":
        listen, location = "http2", "grpc_pass grpc://web;"
    if table == "mtls":
        # Its check of names knows no SPIFFE IDs.
        location += f" proxy_ssl_certificate {files['shop']}; proxy_ssl_certificate_key {files['shop']};"
    return f"upstream web {{ server 127.0.0.1:{instance}; keepalive 256; keepalive_requests 100000000; }} " \
           f"server {{ listen 127.0.0.1:{port} {listen}; location / {{ {location} }} }}"


def haproxy(table, port, instance, files):
    h2 = "proto h2" if table in HTTP2_TABLES else ""
    tls = f"ssl crt {files['shop']} ca-file {files['root']} verify required" if table == "mtls" else ""
    return HAPROXY.format(maxconn=connections_max(), port=port, instance=instance, client=h2, server=h2 or tls)


def envoy(table, port, instance, files):
    address = lambda port: {"socket_address": {"address": "127.0.0.1", "port_value": port}}
    extension = lambda name, **more: {"@type": f"type.googleapis.com/envoy.extensions.{name}", **more}
    manager = extension(
        "filters.network.http_connection_manager.v3.HttpConnectionManager", stat_prefix="in", generate_request_id=False,
        route_config={"virtual_hosts": [{"name": "web", "domains": ["*"], "routes": [
            {"match": {"prefix": "/"}, "route": {"cluster": "web", "timeout": "60s"}}]}]},
        http_filters=[{"name": "envoy.filters.http.router", "typed_config": extension(
            "filters.http.router.v3.Router", dynamic_stats=False)}])
    many = {"max_connections": 100000, "max_pending_requests": 100000, "max_requests": 100000}
    cluster = {"name": "web", "type": "STATIC", "connect_timeout": "2s", "lb_policy": "LEAST_REQUEST",
               "circuit_breakers": {"thresholds": [many]},
               "load_assignment": {"cluster_name": "web", "endpoints": [{"lb_endpoints": [
                   {"endpoint": {"address": address(instance)}}]}]}}
    if table in HTTP2_TABLES:
        cluster["typed_extension_protocol_options"] = {"envoy.extensions.upstreams.http.v3.HttpProtocolOptions": extension(
            "upstreams.http.v3.HttpProtocolOptions", explicit_http_config={"http2_protocol_options": {}})}
    if table == "mtls":
        pem = {"certificate_chain": {"filename": files["shop"]}, "private_key": {"filename": files["shop"]}}
        cluster["transport_socket"] = {"name": "tls", "typed_config": extension(
            "transport_sockets.tls.v3.UpstreamTlsContext", common_tls_context={
                "tls_certificates": [pem], "validation_context": {"trusted_ca": {"filename": files["root"]}}})}
    return json.dumps({"static_resources": {
        "listeners": [{"address": address(port), "filter_chains": [{"filters": [
            {"name": "envoy.filters.network.http_connection_manager", "typed_config": manager}]}]}],
        "clusters": [cluster]}})


def sidecar(table, registry, instance, name):
    """The settings of a sidecar that calls the service `name`, or for `inbound` serves it."""
    common = {"control": [registry.address], "trace_sample": 1, "connections_max": 30000}
    protocol = "http2" if table in HTTP2_TABLES else "http1"
    if table.startswith("inbound"):
        service = {"name": name, "port": instance, "address": "127.0.0.1"}
        inbound = {"listen": "127.0.0.1:0", "protocol": "http2" if protocol == "http2" else "auto"}
        return json.dumps({**common, "service": service, "inbound": inbound})

    if table == "edge":
        return json.dumps({**common, "edge": {"listen": "127.0.0.1:0", "routes": [f"*={name}"]}})

    calls = {"mesh": True} if table == "mtls" else {}
    settings = {**common, "upstreams": [{"service": name, "listen": "127.0.0.1:0", "protocol": protocol, "calls": calls}]}
    if table == "mtls":
        settings["service"] = {"name": "shop", "port": 1, "address": "127.0.0.1", "check_tcp": False}
    return json.dumps(settings)


def connections_max():
    """The connections that HAProxy can accept: it plans two files for each."""
    return min(30_000, (resource.getrlimit(resource.RLIMIT_NOFILE)[1] - 200) // 2)


def family(*parents):
    pids = list(parents)
    for entry in os.listdir("/proc"):
        if entry.isdigit():
            try:
                with open(f"/proc/{entry}/stat") as stat:
                    if int(stat.read().rsplit(")", 1)[1].split()[1]) in parents:
                        pids.append(int(entry))
            except OSError:
                pass
    return pids


def cpu_seconds(pids):
    ticks = 0
    for pid in pids:
        with open(f"/proc/{pid}/stat") as stat:
            fields = stat.read().rsplit(")", 1)[1].split()
        ticks += int(fields[11]) + int(fields[12])
    return ticks / os.sysconf("SC_CLK_TCK")


def resident_kb(pids):
    total = 0
    for pid in pids:
        with open(f"/proc/{pid}/status") as status:
            total += int(re.search(r"VmRSS:\s+(\d+)", status.read()).group(1))
    return total


def microseconds(text):
    number, unit = re.fullmatch(r"([\d.]+)(us|ms|s)", text).groups()
    return float(number) * {"us": 1, "ms": 1e3, "s": 1e6}[unit]


def wrk(port, connections, seconds, script):
    """Returns the number of requests, requests per second, and the 50th and 99th percentile of the latency."""
    command = ["taskset", "-c", "1", "wrk", "-t1", f"-c{connections}", f"-d{seconds}s", "--latency"]
    if script:
        command += ["--script", script]
    text = subprocess.run([*command, f"http://127.0.0.1:{port}/"], capture_output=True, text=True, check=True).stdout
    errors = re.search(r"Non-2xx or 3xx responses: (\d+)", text) or re.search(r"Socket errors: (.*)", text)
    if errors:
        print(f"  errors on port {port}: {errors.group(1)}", file=sys.stderr)
    count = int(re.search(r"(\d+) requests in", text).group(1))
    rate = float(re.search(r"Requests/sec:\s+([\d.]+)", text).group(1))
    return count, rate, *(microseconds(re.search(rf"^\s+{part}%\s+(\S+)", text, re.M).group(1)) for part in (50, 99))


def h2load(port, connections, seconds, message):
    """Returns the number of requests, requests per second, and the mean latency, twice. Each connection has 8 streams."""
    streams = 1 if connections == 1 else 8
    command = ["taskset", "-c", "1", "h2load", "-t1", f"-c{max(1, connections // streams)}", f"-m{streams}", f"-D{seconds}"]
    if message:
        command += ["-d", message, "-H", "content-type: application/grpc", "-H", "te: trailers"]
    text = subprocess.run([*command, f"http://127.0.0.1:{port}/"], capture_output=True, text=True, check=True).stdout
    failed = re.search(r"(\d+) succeeded, (\d+) failed, (\d+) errored", text)
    good = int(re.search(r"status codes: (\d+) 2xx", text).group(1))
    # Requests that are in flight at the end count as failed.
    if int(failed.group(2)) > 2 * connections or good < int(failed.group(1)):
        print(f"  errors on port {port}: {failed.group(0)}, {good} with status 2xx", file=sys.stderr)
    rate = float(re.search(r"([\d.]+) req/s", text).group(1))
    mean = microseconds(re.search(r"time for request:\s+\S+\s+\S+\s+(\S+)", text).group(1))
    return good, rate, mean, mean


def idle_connections(port, count):
    """Opens connections, each of which has made a request."""
    clients = []
    for _ in range(count):
        client = socket.create_connection(("127.0.0.1", port))
        client.sendall(b"GET / HTTP/1.1\r\nhost: web\r\n\r\n")
        client.recv(4096)
        clients.append(client)
    return clients


def start_proxy(args: argparse.Namespace, processes: Processes, *command: str) -> subprocess.Popen:
    if args.instructions:
        command = ("valgrind", "--tool=callgrind", *account.CALLGRIND_FLAGS, f"--callgrind-out-file={args.instructions}/%p", *command)
    return processes.start(0, *command, output=subprocess.PIPE)


def start_sidecars(table: str, args: argparse.Namespace, processes: Processes, registry: Registry, binary: str,
                   backend: int) -> tuple[int, list[int]]:
    """Starts the hops of a table, the last one first. Returns the port of the first, and the IDs of the processes."""
    service = f"front-{free_port()}" if table in ("inbound", "inbound-http2", "two-hops") else "web"
    pids = []
    for hop in ["inbound", "mixed"] if table == "two-hops" else [table]:
        # A sidecar follows changes of its file, so each has its own.
        settings = processes.write(f"sidecar-{len(processes.started)}.json", sidecar(hop, registry, backend, service))
        process = start_proxy(args, processes, binary, "--config", settings)
        addresses = json.loads(process.stdout.readline())
        if hop.startswith("inbound"):
            address = addresses["inbound"]
        elif hop == "edge":
            address = addresses["edge"]["http"]
        else:
            address = addresses["upstreams"][service]
        pids.append(process.pid)
    return int(address.rsplit(":", 1)[1]), pids


def start_peer(name: str, table: str, args: argparse.Namespace, processes: Processes, files: dict[str, str],
               backend: int) -> tuple[int, list[int]]:
    """As `start_sidecars`."""
    pids = []
    for _ in range(2 if table == "two-hops" else 1):
        port = free_port()
        if name == "haproxy":
            command = ["haproxy", "-db", "-f", processes.write(f"{port}.cfg", haproxy(table, port, backend, files))]
        elif name == "floor":
            command = [args.floor, "http2" if table in HTTP2_TABLES else "http1", f"127.0.0.1:{port}", f"127.0.0.1:{backend}"]
        elif name == "nginx":
            config = NGINX.format(directory=processes.directory, name=port, http=nginx(table, port, backend, files))
            command = ["nginx", "-c", processes.write(f"{port}.conf", config)]
        else:
            config = processes.write(f"{port}.json", envoy(table, port, backend, files))
            command = [args.envoy, "-c", config, "--concurrency", "1", "--disable-hot-restart", "-l", "off"]
        pids.append(start_proxy(args, processes, *command).pid)
        wait_for(name, port)
        backend = port
    return port, pids


def count_instructions(table: str, args: argparse.Namespace, subjects: list[tuple[str, int, list[int]]], load: Callable) -> None:
    def command_all(pids: list[int], command: str) -> None:
        for pid in pids:
            subprocess.run(["vgdb", f"--pid={pid}", command], capture_output=True, check=True)

    print(f"\n{table}: a request under callgrind, {args.connections} requests at once\n{account.HEADING}")
    instructions = {}
    for name, port, pids in subjects:
        load(port, args.connections, args.seconds)
        # The first profile is that of the warm-up. `zero` would leave its system calls in the second.
        command_all(pids, "dump")
        count, *_ = load(port, args.connections, args.seconds * args.rounds)
        command_all(pids, "dump")

        directory = args.instructions
        profiles = [shutil.move(f"{directory}/{pid}.2", f"{directory}/{table}-{name}-{hop}") for hop, pid in enumerate(pids)]
        layers = account.by_layer(profiles)
        total = account.total(layers)
        instructions[name] = total.instructions / count
        print(account.row(name, total, count))
        # The others have none of the sidecar's layers, and a stripped binary has no names.
        if layers["attempts"].instructions:
            for layer, cost in sorted(layers.items(), key=lambda item: -item[1].instructions):
                print(account.row("  " + layer, cost, count))
        sys.stdout.flush()

    if "floor" in instructions:
        first = subjects[0][0]
        compare_with_floor(table, args, first, instructions[first] / instructions["floor"])


def compare_with_floor(table: str, args: argparse.Namespace, name: str, ratio: float) -> None:
    print(f"{name} takes {ratio:.3f} times the instructions of the floor", flush=True)
    if args.check and ratio > FLOOR_RATIOS[table] * GROWTH_MAX:
        sys.exit(f"{table}: that is {ratio / FLOOR_RATIOS[table] - 1:.1%} more than FLOOR_RATIOS has; mend it, or record the new ratio")


def measure(table, args, processes, registry):
    files = {}
    if table == "mtls":
        files |= registry.certificates(processes)
    run = processes.start
    backend = free_port()
    config = NGINX.format(directory=processes.directory, name="instance", http=instance(table, backend, files))
    run(1, "nginx", "-c", processes.write("instance.conf", config))
    wait_for("the instance", backend)
    registry.list(backend)
    subjects = [] if table == "mtls" else [("direct", backend, [])]
    for given in args.sidecar:
        name, binary = given.split("=", 1) if "=" in given else ("sidecar", given)
        subjects.append((name, *start_sidecars(table, args, processes, registry, binary, backend)))
    peers = {"floor": args.floor and table != "mtls", "haproxy": shutil.which("haproxy") and not args.check,
             "nginx": table not in ("http2", "inbound-http2") and not args.instructions,
             "envoy": args.envoy and not args.instructions}
    for name in filter(peers.get, peers):
        subjects.append((name, *start_peer(name, table, args, processes, files, backend)))
    for name, port, _ in subjects:
        wait_for(name, port)
        print(f"  {name} has port {port}", file=sys.stderr)
    requests = {"grpc": MESSAGE, "mixed": MIXED, "inbound": MIXED, "two-hops": MIXED, "edge": MIXED}.get(table)
    requests = requests and processes.write("requests", requests)
    uses_wrk = table not in HTTP2_TABLES
    load = lambda port, connections, seconds: (wrk if uses_wrk else h2load)(port, connections, seconds, requests)
    time.sleep(1)
    if args.instructions:
        return count_instructions(table, args, [subject for subject in subjects if subject[2]], load)
    idle = {name: resident_kb(family(*hops)) for name, _, hops in subjects if hops}
    loaded, alone = ({name: [] for name, _, _ in subjects} for _ in range(2))
    for _, port, _ in subjects:
        load(port, args.connections, 1)
    for _ in range(args.rounds):
        for name, port, hops in subjects:
            pids = family(*hops)
            before = cpu_seconds(pids)
            count, *rest = load(port, args.connections, args.seconds)
            loaded[name].append(((cpu_seconds(pids) - before) * 1e6 / count, *rest))
            alone[name].append(load(port, 1, max(1, args.seconds // 3))[2:])
    median = lambda rows, column: statistics.median(row[column] for row in rows)
    own = next(name for name, _, hops in subjects if hops)
    latency = ("p50 us", "p99 us", "p50 alone", "p99 alone") if uses_wrk else ("mean us", "", "alone", "")
    print(f"\n{table}: {args.rounds} rounds of {args.seconds} s, {args.connections} requests at once; alone: one at a time")
    print(f"{'':12}{'CPU us/req':>11}{'ratio':>7}{'requests/s':>12}" + "".join(f"{title:>10}" for title in latency) + f"{'idle MB':>9}")
    for name, _, hops in subjects:
        cpu, rate, *busy = (median(loaded[name], column) for column in range(4))
        ratio = statistics.median(row[0] / ours[0] for row, ours in zip(loaded[name], loaded[own]))
        shown = f"{cpu:11.1f}{ratio:7.2f}" if hops else f"{'':18}"
        times = [*busy, *(median(alone[name], column) for column in (0, 1))]
        times = "".join(f"{value:10.0f}" if title else f"{'':10}" for title, value in zip(latency, times))
        print(f"{name:12}{shown}{rate:12,.0f}{times}" + (f"{idle[name] / 1024:9.1f}" if hops else ""))
    if table == "http1" and args.idle:
        for name, port, hops in subjects:
            if hops:
                # The floor opens a connection to the instance for each client.
                count = min(args.idle, connections_max() * (1 if name in ("haproxy", "floor") else 2) - 100)
                before = resident_kb(family(*hops))
                clients = idle_connections(port, count)
                time.sleep(1)
                soon = (resident_kb(family(*hops)) - before) / count
                time.sleep(9)
                later = (resident_kb(family(*hops)) - before) / count
                print(f"{name:12}{soon:8.1f} KB for each of {count} idle connections after 1 s, and {later:.1f} KB after 10 s")
                for client in clients:
                    client.close()
    sys.stdout.flush()


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("sidecar", nargs="+", help="binary, or NAME=BINARY to compare several")
    parser.add_argument("--control", required=True, help="binary of the control node")
    parser.add_argument("--floor", help="binary of callboard-floor")
    parser.add_argument("--envoy", default=shutil.which("envoy"))
    parser.add_argument("--tables", default=",".join(TABLES), help="such as http1,grpc; default: all")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=3)
    parser.add_argument("--connections", type=int, default=32)
    parser.add_argument("--idle", type=int, default=10_000, help="idle connections to open; 0 for none")
    parser.add_argument("--instructions", metavar="DIRECTORY", help="count instructions with callgrind, and keep the profiles there")
    parser.add_argument("--check", action="store_true", help="run the tables of FLOOR_RATIOS, and fail if a ratio has grown")
    args = parser.parse_args()
    if args.check and not (args.floor and args.instructions):
        parser.error("--check needs --floor and --instructions")
    if args.instructions:
        os.makedirs(args.instructions, exist_ok=True)
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    processes = Processes()
    try:
        for table in FLOOR_RATIOS if args.check else args.tables.split(","):
            registry = Registry(processes, args.control)
            measure(table, args, processes, registry)
            processes.stop()
    finally:
        processes.stop()
        shutil.rmtree(processes.directory, ignore_errors=True)


if __name__ == "__main__":
    main()
