"""The account of a request: what each layer of the sidecar costs, from a profile of callgrind. Used by proxy.py.

The profile names each function with its callers. A cost belongs to the innermost of them that has a layer, so a layer pays for its own
copies, allocations, header lookups and readings of the clock. Code that the compiler has inlined counts for its caller.
"""

import collections
import dataclasses
import re

# With fewer callers, some of the allocator's work finds no layer.
CALLGRIND_FLAGS = ["--separate-callers=12", "--collect-systime=yes"]

# The beginnings of the paths in each layer. Of two that match at one place, the earlier one wins.
LAYERS = {
    "summaries": r"callboard::(endpoint::call_log|call::(served|reported))",
    "routes": r"callboard::(endpoint::route_lengths|call::classify::route_)|callboard_proto::api::traffic",
    "rules": r"callboard::(route|call::(plan|resolved_rules|rules_watch|destination|time_limits|deadline))",
    "traces": r"callboard::call::(trace_context|span)|callboard_sidecar::telemetry::trace",
    "metrics": r"callboard::call::(stats|histogram|telemetry|response_end)|callboard_sidecar::(telemetry|forward::report)",
    "pick and judgement": r"callboard::(balance|endpoint|snapshot|load|call::(classify|judged_body))",
    "pool": r"callboard::net::(pool|idle_connections|shared_connections)",
    "timers": r"tokio::(time::(sleep|timeout)|runtime::time::(entry|wheel))",
    "bodies": r"callboard::(call::response_body|net::(replay_body|upload))|"
              r"callboard_sidecar::(forward::response_body|clients::request_body)",
    "sockets": r"callboard::net::(dialer|small_write)|callboard_sidecar::(clients::client_io|ports)|tokio::net",
    "attempts": r"callboard::(call|retry)",
    "headers": r"callboard_sidecar::forward",
    "routing": r"callboard_sidecar::(listeners::request|routing|upstreams|edge)|callboard::rate_limit",
    "hyper": r"hyper::|h2::|callboard_sidecar::listeners::connection|callboard::net::connect",
    "runtime": r"tokio::runtime::(scheduler::current_thread::(Context|CoreGuard)|task::(raw::poll|harness)|io::driver)",
}
OTHER = "other"
ANY_LAYER = re.compile("|".join(f"(?P<layer{number}>{paths})" for number, paths in enumerate(LAYERS.values())))

# The functions by which Rust asks mimalloc for memory.
ALLOCATION = re.compile(r"mi_w?(malloc|zalloc|realloc)(_small|_aligned)?")
# Under valgrind this is a system call, and otherwise it is none.
CLOCK = "clock_gettime"

HEADING = f"{'':22}" + "".join(f"{title:>14}" for title in ["instructions", "allocations", "system calls", "clock reads"])


@dataclasses.dataclass
class Cost:
    instructions: int = 0
    allocations: int = 0
    system_calls: int = 0
    clock_readings: int = 0


def layer_of(callers: list[str]) -> str:
    for function in callers:
        if found := ANY_LAYER.search(function):
            return list(LAYERS)[int(found.lastgroup.removeprefix("layer"))]
    return OTHER


def read(path: str) -> dict[tuple[str, ...], Cost]:
    """Returns the own cost of each function, by its name and those of its callers."""
    names = {}

    def chain(text: str) -> tuple[str, ...]:
        # A name is spelled only where its number first occurs.
        number, _, name = text.partition(" ")
        if name:
            names[number] = tuple(name.split("'"))
        return names[number]

    costs = collections.defaultdict(Cost)
    is_cost_of_call = False
    with open(path) as profile:
        for line in profile:
            key, _, value = line.rstrip("\n").partition("=")
            if key == "fn":
                function = chain(value)
            elif key == "cfn":
                called = chain(value)
            elif key == "calls":
                is_cost_of_call = True
                if ALLOCATION.fullmatch(called[0]) and not function[0].startswith(("mi_", "_mi_")):
                    costs[function].allocations += int(value.split()[0])
            elif line[0] in "0123456789+-*":
                # Zeros at the end of a line are left out.
                _position, instructions, system_calls, *_ = *line.split(), 0, 0
                if not is_cost_of_call:
                    costs[function].instructions += int(instructions)
                    if function[0].startswith(CLOCK):
                        costs[function].clock_readings += int(system_calls)
                    else:
                        costs[function].system_calls += int(system_calls)
                is_cost_of_call = False
    return costs


def by_layer(paths: list[str]) -> dict[str, Cost]:
    """Returns the cost of each layer in these profiles together."""
    layers = {layer: Cost() for layer in [*LAYERS, OTHER]}
    for path in paths:
        for callers, cost in read(path).items():
            add(layers[layer_of(callers)], cost)
    return layers


def total(layers: dict[str, Cost]) -> Cost:
    result = Cost()
    for cost in layers.values():
        add(result, cost)
    return result


def add(to: Cost, cost: Cost) -> None:
    to.instructions += cost.instructions
    to.allocations += cost.allocations
    to.system_calls += cost.system_calls
    to.clock_readings += cost.clock_readings


def row(name: str, cost: Cost, requests: int) -> str:
    counts = (cost.allocations, cost.system_calls, cost.clock_readings)
    return f"{name:22}{cost.instructions / requests:14,.0f}" + "".join(f"{count / requests:14.1f}" for count in counts)
