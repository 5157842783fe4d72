#!/usr/bin/env python3
"""What callers suffer when an instance is broken but still passes its health check: the sidecar beside Envoy and HAProxy.

    sidecar/benches/gray_failures.py BIN_DIR [--envoy PATH] [--seconds 30] [--rates 10,100] [--only NAME,...] [--instances 5] [--latency 10]

Each proxy has instances of its own, and all are called at the same random times. The fault begins after one second.
A call is bad unless it gets status 200 and its whole body within ten times the usual latency; callers give up after half a
second, or after a whole one in the surge. The table has the bad calls in percent of those made during the fault. The sidecar has its defaults, and `--zone` where
there are zones. The peers ignore zones, which costs them the fewest calls. They have active checks, a timeout that fits the latency,
and retries at another instance. Envoy has least_request and outlier detection that looks every second; HAProxy has leastconn and `observe`.
"turns" calls the instances in turn, without a proxy.
Where calls exceed the capacity, the peers' timeout is just below the callers'. With a hot key, all proxies hash without a bound on the load.
Where one caller can overload its instances, HAProxy runs with several settings, and the table has the best: with and without `observe`,
and with and without `maxconn` for each server and `timeout queue`. `--each-setting` prints them all.
Only in a chain does a proxy repeat a request after a 503, and after 1 s. There a call has 3 s, and the peers eject nothing.
A proxy that is not installed is left out; `cargo verify install` installs both.
BIN_DIR has the binaries `callboard` and `callboard-sidecar`. Everything runs on loopback.
"""
import argparse, asyncio, contextlib, dataclasses, glob, heapq, itertools, json, os, random, shutil, socket, subprocess, tempfile, time, urllib.request
from collections.abc import Callable

PATIENCE = 0.5
CHAIN_PATIENCE = 3
CHAIN_TIMEOUT = 1
SURGE = range(5, 15)  # The seconds in which the rate of a surge applies.
STALL = 0.8
NOTICED = 8  # Seconds in which the checks of every proxy notice a change.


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
    zones: str = ""  # The zone of each caller. The instances are in a, b and c in turn, and those in a break.
    workers: int = 0  # Of each instance, which queues further calls. 0 for any number.
    patience: float = PATIENCE
    surge: int = 0  # The rate for ten seconds.
    hot_key: bool = False  # Calls have a key. Half of them have the same, and the others one of 1,000.
    chain: bool = False  # A second tier of instances and proxies stands before the instances.
    weight: int = 1  # Of the first instance.
    streams: str = ""  # The path of 30 calls that stay open. Then the last instance starts.
    deploys: bool = False  # After that, the first instance is restarted, and its streams move to the others.


SCENARIOS = {
    "healthy": Scenario("no fault"),
    "fast-500": Scenario("one instance responds with 500 at once", "500"),
    "half-500": Scenario("one instance responds to every second request with 500", "half"),
    "hung": Scenario("one instance reads requests and never responds", "hung"),
    "slow": Scenario("one instance is twenty times slower", "slow"),
    "reset": Scenario("one instance closes the connection after reading a request", "close"),
    "bad-path": Scenario("every instance responds with 500 to half of the calls, by path; only the other calls count"),
    "weights": Scenario("no fault; the first instance has weight 3; the figure is its distance from its share, in points", weight=3),
    "scaled": Scenario("three instances hold 30 subscriptions, and a fourth starts; the figure is its distance from its share, in points",
                       instances=4, streams="/events"),
    "polled": Scenario("the same with long polls", instances=4, streams="/poll"),
    "deployed": Scenario("as scaled, and then the first instance is restarted; the figure is its distance from its share after that",
                         instances=4, streams="/events", deploys=True),
    "fast-404": Scenario("one of three responds with 404 at once; the others take 300 ms", "404", instances=3, latency=300),
    "fast-429": Scenario("one instance responds with 429 at once", "429"),
    "no-body": Scenario("one instance sends the headers and never the body", "stall"),
    "fleet": Scenario("24 callers with a call every 2 s each; one instance responds with 500", "500", rate=12, callers=24),
    "most-500": Scenario("seven of ten respond with 500", "500", broken=7, instances=10),
    "tcp-close": Scenario("TCP: one instance closes without a byte", "close", tcp=True),
    "tcp-hung": Scenario("TCP: one instance never responds", "hung", tcp=True),
    "local-500": Scenario("both instances respond with 500; a failover target is healthy", "500", broken=2, instances=2, standby=2),
    "local-hung": Scenario("both instances hang; a failover target is healthy", "hung", broken=2, instances=2, standby=2),
    "busy": Scenario("no fault; 24 callers load instances with one worker to 75 %", latency=25, rate=150, callers=24, workers=1),
    "zone-slow": Scenario("one zone of three is twenty times slower", "slow", instances=6, rate=60, callers=3, zones="abc"),
    "zone-half": Scenario("one zone of three fails every second call", "half", instances=6, rate=60, callers=3, zones="abc"),
    "zone-hung": Scenario("one zone of three hangs", "hung", instances=6, rate=60, callers=3, zones="abc"),
    "zone-crowd": Scenario("one zone of three has four of six callers, at 60 % of the whole capacity",
                           instances=6, latency=25, rate=144, callers=6, zones="aaaabc", workers=1),
    "chain-stop": Scenario("two tiers retry; the last, at half of its capacity, stands still for 1.5 s", "pause",
                           broken=3, instances=3, latency=50, rate=30, workers=1, chain=True, patience=CHAIN_PATIENCE),
    "chain-503": Scenario("two tiers retry; for 10 s the last does its work and then responds with 503", "late-503",
                          broken=3, instances=3, latency=50, rate=30, workers=1, chain=True, patience=CHAIN_PATIENCE),
    "surge": Scenario("slow instances with two workers; the load rises from 70 to 150 % of their capacity for 10 s", "overload",
                      instances=4, latency=100, rate=56, surge=120, workers=2, patience=1),
    "hot-key": Scenario("hashing; one key has half of the calls, more than one instance can serve", "overload",
                        latency=50, rate=100, workers=2, hot_key=True),
    "stalls": Scenario("every second, the next instance stands still for 0.8 s", "stalls", rate=100),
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
    def __init__(self, latency: float, weight: int = 1, zone: str = "", workers: int = 0):
        self.latency, self.weight, self.zone = latency, weight, zone
        self.fault, self.calls = "", 0
        self.busy_until = [0.0] * workers
        self.stalled_until = self.fails_until = 0.0
        self.is_up, self.streams = True, set()

    def begin_fault(self, fault: str) -> None:
        self.fault = fault
        if fault == "pause":
            self.stalled_until = time.monotonic() + 1.5
        if fault == "late-503":
            self.fails_until = time.monotonic() + 10

    async def work(self) -> int:
        """Returns the status. The work is done even if its caller has left."""
        now = time.monotonic()
        end = max(now, self.stalled_until, min(self.busy_until, default=now)) + self.latency * (20 if self.fault == "slow" else 1)
        if self.busy_until:
            heapq.heapreplace(self.busy_until, end)
        await asyncio.sleep(end - now)
        return 503 if time.monotonic() < self.fails_until else 200

    async def start(self):
        self.server = await asyncio.start_server(self.serve, "127.0.0.1", 0)
        self.port = self.server.sockets[0].getsockname()[1]

    async def serve(self, reader, writer):
        try:
            while True:
                path = (await reader.readuntil(b"\r\n\r\n")).split(b" ")[1]
                if path == b"/health":
                    writer.write(b"HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n" % (200 if self.is_up else 503))
                    continue
                if path in (b"/events", b"/poll"):
                    if path == b"/events":
                        writer.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n")
                    self.streams.add(writer)
                    return await reader.read()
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
                    status = await self.work()
                writer.write(b"HTTP/1.1 %d X\r\nContent-Length: 2\r\n\r\nok" % status)
        except (OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            pass
        finally:
            self.streams.discard(writer)
            writer.close()


class Forwarder(Instance):
    """An instance of a chain's first tier. It calls the last tier, and passes no header on."""

    def __init__(self, ports: list[int]):
        super().__init__(latency=0)
        self.ports = itertools.cycle(ports)

    async def work(self) -> int:
        return 200 if await call(next(self.ports), None, b"/", CHAIN_PATIENCE) == 200 else 503


@dataclasses.dataclass(frozen=True)
class Tuning:
    """HAProxy's settings for overload."""

    observes: bool = True
    calls_per_worker: int = 0  # For `maxconn` of each server. 0 for no limit, and so no queue.
    queue_share: float = 0  # `timeout queue`, as a share of the time that a call can wait and still be good.


def tunings(proxy: Callable, scenario: Scenario) -> list[Tuning]:
    """Returns the settings with which a proxy runs. `maxconn` counts the calls of one proxy, so it cannot protect an instance from many."""
    if proxy is not haproxy or not scenario.workers or scenario.callers > 1:
        return [Tuning()]
    # A second call for each worker keeps it busy while a response travels. A short queue loses fewer calls after the overload has ended.
    limits = [(0, 0), (1, 0.9), (1, 0.5), (2, 0.9)]
    return [Tuning(observes, *limit) for observes in ([False] if scenario.chain else [True, False]) for limit in limits]


@dataclasses.dataclass
class Caller:
    """What one proxy is set up for."""

    scenario: Scenario
    instances: list[Instance]
    standby: list[Instance]
    zone: str
    port: int
    directory: str
    peers_count: bool
    tuning: Tuning

    def peer_timeout(self) -> float:
        """Returns the time after which a call is bad, within the patience of its caller. Without a fault a timeout only does harm."""
        if self.scenario.chain:
            return CHAIN_TIMEOUT
        if self.scenario.fault in ("overload", "stalls"):
            return 0.9 * self.scenario.patience
        return min(10 * self.instances[0].latency, 0.8 * PATIENCE) if self.scenario.fault else 60

    def peer_takes_turns(self) -> bool:
        """Round robin is the best setting of the peers wherever the figure is a share."""
        return self.scenario.weight != 1 or (bool(self.scenario.streams) and not self.peers_count)

    def write(self, suffix: str, text: str) -> str:
        with open("%s/%d.%s" % (self.directory, self.port, suffix), "w") as file:
            file.write(text)
        return file.name


def sidecar(args: argparse.Namespace, caller: Caller) -> list[str]:
    name = "web-%s-%d" % (os.path.basename(caller.directory).replace("_", "x"), caller.instances[0].port)
    put = lambda path, body: urllib.request.urlopen(urllib.request.Request(args.control + path, json.dumps(body).encode(), method="PUT"))
    for one in caller.instances + caller.standby:
        check = {"HTTP": "http://127.0.0.1:%d/health" % one.port, "Interval": "1s"}
        put("/v1/agent/service/register", {"Name": name + "-standby" * (one in caller.standby), "ID": "web-%d" % one.port, "Address": "127.0.0.1",
                                           "Checks": [check] * bool(caller.scenario.streams),
                                           "Port": one.port, "Weights": {"Passing": one.weight, "Warning": 1}, "Meta": {"zone": one.zone}})
    if caller.standby:
        put("/v1/config", {"Kind": "service-resolver", "Name": name, "Failover": {"*": {"Service": name + "-standby"}}})

    upstream = "%s=127.0.0.1:%d" % (name, caller.port) + ",protocol=tcp" * caller.scenario.tcp
    upstream += ",policy=hash:header=x-key" * caller.scenario.hot_key
    command = [args.bin_dir + "/callboard-sidecar", "--control", args.control, "--upstream", upstream]
    if caller.zone:
        command += ["--zone", caller.zone]
    if caller.scenario.chain:
        command += ["--config", caller.write("json", json.dumps({"calls": {"try_timeout": "%ds" % CHAIN_TIMEOUT, "retry_statuses": [503]}}))]
    return command


def turns():
    """Stands for calls without a proxy."""


def envoy(args: argparse.Namespace, caller: Caller) -> list[str]:
    scenario = caller.scenario
    at = lambda port: {"address": {"socket_address": {"address": "127.0.0.1", "port_value": port}}}
    kind = "type.googleapis.com/envoy.extensions."

    another_host = {"name": "previous_hosts", "typed_config": {"@type": kind + "retry.host.previous_hosts.v3.PreviousHostsPredicate"}}
    retry = {"retry_on": "connect-failure,reset" + ",gateway-error" * scenario.chain, "num_retries": 2,
             "per_try_timeout": "%gs" % caller.peer_timeout(),
             "retry_host_predicate": [another_host], "host_selection_retry_max_attempts": 5}
    route = {"match": {"prefix": "/"}, "route": {"cluster": "web", "retry_policy": retry}}
    if scenario.streams:
        route["route"]["timeout"] = "0s"
    if scenario.hot_key:
        route["route"]["hash_policy"] = [{"header": {"header_name": "x-key"}}]
    manager = {"@type": kind + "filters.network.http_connection_manager.v3.HttpConnectionManager", "stat_prefix": "web",
               "route_config": {"virtual_hosts": [{"name": "web", "domains": ["*"], "routes": [route]}]},
               "http_filters": [{"name": "router", "typed_config": {"@type": kind + "filters.http.router.v3.Router"}}]}
    if scenario.tcp:
        manager = {"@type": kind + "filters.network.tcp_proxy.v3.TcpProxy", "stat_prefix": "web", "cluster": "web", "max_connect_attempts": 3}

    endpoints = [{"priority": priority, "lb_endpoints": [{"endpoint": at(one.port), "load_balancing_weight": one.weight} for one in group]}
                 for priority, group in enumerate([caller.instances, caller.standby]) if group]
    check = {"timeout": "2s", "interval": "2s", "unhealthy_threshold": 3, "healthy_threshold": 1, "http_health_check": {"path": "/health"}}
    if scenario.streams:
        check["no_traffic_interval"] = check["interval"]
    policy = "MAGLEV" if scenario.hot_key else "ROUND_ROBIN" if caller.peer_takes_turns() else "LEAST_REQUEST"
    cluster = {"name": "web", "lb_policy": policy, "health_checks": [check],
               "load_assignment": {"cluster_name": "web", "endpoints": endpoints}}
    if scenario.fault and not scenario.chain:
        cluster["common_lb_config"] = {"healthy_panic_threshold": {"value": 0}}
        cluster["outlier_detection"] = {
            "interval": "1s", "max_ejection_percent": 80, "successful_active_health_check_uneject_host": False,
            "enforcing_failure_percentage": 100, "failure_percentage_threshold": 30,
            "failure_percentage_minimum_hosts": 1, "failure_percentage_request_volume": 4}

    listener = {**at(caller.port), "filter_chains": [{"filters": [{"name": "http", "typed_config": manager}]}]}
    file = caller.write("json", json.dumps({"static_resources": {"listeners": [listener], "clusters": [cluster]}}))
    return [args.envoy, "-c", file, "--concurrency", "1", "--disable-hot-restart"]


def haproxy(args: argparse.Namespace, caller: Caller) -> list[str]:
    scenario = caller.scenario
    # A request that stays open keeps leastconn away from a hung instance, which works better than a timeout unless all of them hang.
    timeout = 60 if scenario.fault in ("hung", "stall") and not scenario.standby else caller.peer_timeout()
    lines = ["global", "nbthread 1", "defaults", "timeout connect 2s", "timeout client 60s", "timeout check 2s",
             "timeout server %dms" % (1000 * timeout), "retries 2", "option redispatch 1"]
    lines += ["mode tcp"] if scenario.tcp else ["mode http", "retry-on conn-failure empty-response" + " response-timeout 503" * scenario.chain]
    lines += ["listen web", "bind 127.0.0.1:%d" % caller.port, "option httpchk GET /health", "option allbackups"]
    if scenario.hot_key:
        lines += ["balance hdr(x-key)", "hash-type consistent"]
    else:
        lines += ["balance " + ("roundrobin" if caller.peer_takes_turns() else "leastconn")]

    # Calls beyond the workers wait in the proxy, which drops those that would be too late or whose caller has left.
    tuning, first = caller.tuning, caller.instances[0]
    if tuning.calls_per_worker and first.busy_until:
        longest_wait = (CHAIN_TIMEOUT if scenario.chain else scenario.patience) - tuning.calls_per_worker * first.latency
        lines += ["default-server maxconn %d" % (tuning.calls_per_worker * len(first.busy_until)),
                  "timeout queue %dms" % (1000 * tuning.queue_share * longest_wait), "option abortonclose"]

    # Each passing check resets the count of errors, and only `rise` keeps a broken instance out: for 30 s, as in Envoy.
    # An instance that is only overloaded must return as soon as its queue is empty. One that stalls is back before that would help.
    if tuning.observes and scenario.fault and not scenario.chain and scenario.fault != "stalls":
        checks = "inter 1s rise 1" if scenario.fault == "overload" else "inter 10s rise 3"
        lines += ["default-server %s observe layer%d error-limit 3 on-error mark-down" % (checks, 4 if scenario.tcp else 7)]
    lines += ["server s%d 127.0.0.1:%d weight %d check" % (one.port, one.port, one.weight) + " backup" * (one in caller.standby)
              for one in caller.instances + caller.standby]
    return ["haproxy", "-db", "-f", caller.write("cfg", "\n".join(lines) + "\n")]


async def call(port, idle, path, patience, key=0):
    """Returns the status, or 0. Without `idle`, each call has its own connection."""
    writer = None
    try:
        async with asyncio.timeout(patience):
            reader, writer = idle.pop() if idle else await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"GET %s HTTP/1.1\r\nHost: web\r\nX-Key: %d\r\n\r\n" % (path, key))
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


async def subscribe(port: int, path: str) -> None:
    """Keeps a stream open, and opens it again when it ends."""
    while True:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"GET %s HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n" % path.encode())
        with contextlib.closing(writer), contextlib.suppress(OSError):
            await reader.read()


async def scale_out(scenario: Scenario, instances: list[Instance], ports: list[int], cleanup: contextlib.ExitStack) -> Instance:
    """Opens the streams, and then starts an instance without any. Returns that one."""
    for _, port in zip(range(30), itertools.cycle(ports)):
        cleanup.callback(asyncio.create_task(subscribe(port, scenario.streams)).cancel)
        await asyncio.sleep(0.02)
    new = instances[-1]
    new.is_up = True

    if scenario.deploys:
        new = instances[0]
        new.is_up = False
        await asyncio.sleep(NOTICED)
        for stream in list(new.streams):
            stream.close()
        await asyncio.sleep(1)
        new.is_up = True

    await asyncio.sleep(NOTICED)
    for one in instances:
        one.calls = 0
    return new


async def start_tier(args: argparse.Namespace, proxy: Callable, tuning: Tuning, scenario: Scenario, instances: list[Instance],
                     standby: list[Instance], cleanup: contextlib.ExitStack) -> list[int]:
    """Starts instances and the proxies of their callers. Returns the ports to call."""
    for one in instances + standby:
        await one.start()
        cleanup.callback(one.server.close)
    if proxy is turns:
        return [one.port for one in instances for _ in range(one.weight)]

    directory = cleanup.enter_context(tempfile.TemporaryDirectory())
    ports = [free_port() for _ in range(scenario.callers)]
    for port, zone in itertools.zip_longest(ports, scenario.zones, fillvalue=""):
        command = proxy(args, Caller(scenario, instances, standby, zone, port, directory, args.peers_count, tuning))
        process = cleanup.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        cleanup.callback(process.kill)
        for _ in range(200):
            if await call(port, None, b"/", PATIENCE) == 200:
                break
            await asyncio.sleep(0.1)
        else:
            raise SystemExit(proxy.__name__ + " does not respond")
    return ports


async def measure(args, proxy, tuning, name, rate, all_started):
    scenario, draws = SCENARIOS[name], random.Random(args.seed)
    latency = (scenario.latency or args.latency) / 1000
    instances = [Instance(latency, scenario.weight if at == 0 else 1, scenario.zones and "abc"[at % 3], scenario.workers)
                 for at in range(scenario.instances or args.instances)]
    standby = [Instance(latency) for _ in range(scenario.standby)]
    good_time = scenario.patience if scenario.chain else latency * 10

    async def is_bad(port, path, key):
        began = time.monotonic()
        return await call(port, idle[port], path, scenario.patience, key) != 200 or time.monotonic() - began > good_time

    with contextlib.ExitStack() as cleanup:
        instances[-1].is_up = not scenario.streams
        ports = await start_tier(args, proxy, tuning, scenario, instances, standby, cleanup)
        if scenario.streams:
            await asyncio.sleep(NOTICED)
            new = await scale_out(scenario, instances, ports, cleanup)
        if scenario.chain:
            ports = await start_tier(args, proxy, tuning, scenario, [Forwarder(ports) for _ in instances], [], cleanup)
        idle = {port: None if scenario.tcp else [] for port in ports}
        await all_started.wait()

        # Callers that took turns would keep their rotations in step, and fill one queue after the other.
        is_random = scenario.workers and proxy is not turns
        rates = [scenario.surge if scenario.surge and second in SURGE else rate for second in range(1 + args.seconds)]
        rate_of_each_call = [rate for rate in rates for _ in range(rate)]
        callers = random.Random(-1 - args.seed).choices(ports, k=len(rate_of_each_call)) if is_random else itertools.cycle(ports)

        due, counted, others = time.monotonic(), [], []
        for number, (rate_now, port) in enumerate(zip(rate_of_each_call, callers)):
            due += draws.expovariate(rate_now)
            await asyncio.sleep(due - time.monotonic())
            if number == rate:
                for one in instances[::3] if scenario.zones else draws.sample(instances, scenario.broken):
                    one.begin_fault(scenario.fault)
            if scenario.fault == "stalls" and number >= rate and number % rate == 0:
                instances[number // rate % len(instances)].stalled_until = time.monotonic() + STALL
            path = b"/bad" if name == "bad-path" and number >= rate and draws.random() < 0.5 else b"/"
            key = draws.randint(1, 1000) if scenario.hot_key and draws.random() < 0.5 else 0
            (counted if number >= rate and path == b"/" else others).append(asyncio.create_task(is_bad(port, path, key)))
        bad = await asyncio.gather(*counted)
        await asyncio.gather(*others)
    if name == "weights":
        return abs(100 * instances[0].calls / sum(one.calls for one in instances) - 300 / (len(instances) + 2))
    if scenario.streams:
        return abs(100 * new.calls / sum(one.calls for one in instances) - 100 / len(instances))
    return 100 * sum(bad) / len(bad)


async def table(args):
    proxies = [sidecar] + [envoy] * bool(args.envoy) + [haproxy] * bool(shutil.which("haproxy")) + [turns]
    print("%-10s %8s" % ("scenario", "calls/s") + "".join("%9s" % proxy.__name__ for proxy in proxies))
    for name in args.only.split(","):
        rates = [SCENARIOS[name].rate] if SCENARIOS[name].rate else [int(rate) for rate in args.rates.split(",")]
        # Further settings run afterwards, a few at a time. One thread makes all calls, and would fall behind its rate.
        settings = [(proxy, tuning) for proxy in proxies for tuning in tunings(proxy, SCENARIOS[name])]
        settings.sort(key=lambda setting: setting[1] != tunings(setting[0], SCENARIOS[name])[0])
        figures = {}
        for first in range(0, len(settings), len(proxies)):
            runs = [(rate, *setting) for rate in rates for setting in settings[first:first + len(proxies)]]
            all_started = asyncio.Barrier(len(runs))
            results = await asyncio.gather(*(measure(args, proxy, tuning, name, rate, all_started) for rate, proxy, tuning in runs))
            figures.update(zip(runs, results))

        for rate in rates:
            best = [min(figures[rate, proxy, tuning] for tuning in tunings(proxy, SCENARIOS[name])) for proxy in proxies]
            print("%-10s %8d" % (name, rate) + "".join("%9.1f" % figure for figure in best), flush=True)
            if args.each_setting and haproxy in proxies:
                for tuning in tunings(haproxy, SCENARIOS[name]):
                    print("    haproxy %5.1f with %s" % (figures[rate, haproxy, tuning], tuning), flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter,
                                     epilog="\n".join("%-10s %s" % (name, row.text) for name, row in SCENARIOS.items()))
    parser.add_argument("bin_dir")
    cache = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    installed = max(glob.glob(glob.escape(cache) + "/callboard-tests/envoy-*/bin/envoy"), key=os.path.getmtime, default=None)
    parser.add_argument("--envoy", default=shutil.which("envoy") or installed)
    parser.add_argument("--only", default=",".join(SCENARIOS))
    parser.add_argument("--peers-count", action="store_true", help="with streams too, the peers have least_request and leastconn")
    parser.add_argument("--each-setting", action="store_true", help="print HAProxy's figure for each of its settings too")
    parser.add_argument("--rates", default="10,100")
    for name, default in ("seconds", 30), ("instances", 5), ("latency", 10), ("seed", 2):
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
