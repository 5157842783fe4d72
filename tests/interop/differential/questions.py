"""DNS questions: the response code, the answers, and the addresses among the additional records."""

import re
import subprocess

DUAL = {"lan_ipv4": {"Address": "10.1.0.1", "Port": 84}, "lan_ipv6": {"Address": "fd01::1", "Port": 86}}
NODES = {
    "four": {"Address": "10.0.0.1", "NodeMeta": {"rack": "a"}},
    "six": {"Address": "fd00::2"},
    "dual": {"Address": "10.0.0.3", "TaggedAddresses": {"lan_ipv6": "fd00::3", "wan_ipv6": "fd09::3"}},
    "dual6": {"Address": "fd00::4", "TaggedAddresses": {"lan_ipv4": "10.0.0.4"}},
    "other": {"Address": "10.0.0.5", "TaggedAddresses": {"lan_ipv4": "10.0.9.5"}},
    "alias": {"Address": "four.node.consul"},
}
SERVICES = {
    "web": ("four", {"Tags": ["V1", "a.b"], "Weights": {"Passing": 7, "Warning": 1}}),
    "on-dual": ("dual", {}),
    "on-dual6": ("dual6", {}),
    "own": ("dual", {"Address": "10.1.0.2"}),
    "same": ("dual", {"Address": "10.0.0.3"}),
    "both": ("four", {"Address": "10.1.0.1", "TaggedAddresses": DUAL}),
    "tagged": ("four", {"TaggedAddresses": DUAL}),
    "named": ("four", {"Address": "dual.node.consul"}),
}
QUESTIONS = [
    *(f"{name}.node.consul {kind}" for name in NODES for kind in ("A", "AAAA", "ANY")),
    *(f"{name}.service.consul {kind}" for name in SERVICES for kind in ("A", "AAAA", "ANY", "SRV")),
    *(f"{name}.consul SRV" for name in ("v1.WEB.service", "a.b.web.service.dc1", "_web._tcp", "_web._v1.service")),
    *(f"{name}.consul A" for name in ("none.service", "v2.web.service", "none.node", "0a000001.addr.dc1", "x")),
    "q.query.consul A", "q.query.consul AAAA", "four.node.consul TXT", "web.service.consul MX",
    "1.0.0.10.in-addr.arpa PTR", "2.0.1.10.in-addr.arpa PTR",
]


def ask(side, question):
    host, port = side.dns.split(":")
    text = subprocess.check_output(["dig", f"@{host}", "-p", port, *question.split()], text=True)

    def section(name):
        lines = text.partition(f";; {name} SECTION:\n")[2].partition("\n\n")[0].lower().splitlines()
        return sorted(" ".join(line.split()) for line in lines)

    addresses = [record for record in section("ADDITIONAL") if " in a" in record]
    return {"code": re.search(r"status: (\w+)", text)[1], "answers": section("ANSWER"), "additional": addresses}


def cases(*sides):
    for side in sides:
        for name, node in NODES.items():
            side.must("PUT", "/v1/catalog/register", {"Node": name, **node})
        for name, (node, fields) in SERVICES.items():
            service = {"Service": name, "Port": 80, **fields}
            side.must("PUT", "/v1/catalog/register", {"Node": node, **NODES[node], "Service": service})
        side.must("POST", "/v1/query", {"Name": "q", "Service": {"Service": "both"}})
    for question in QUESTIONS:
        yield question, *(ask(side, question) for side in sides)
