"""Runs the cases of one part against Consul and against Callboard, and compares the results with differences.txt.

Usage: compare.py PART CONSUL_BINARY HTTP DNS CALLBOARD_BINARY HTTP DNS, in an empty directory.
A part is a module with `cases(consul, callboard)`, which yields a name and the two results of each case.
"""

import http.client
import importlib
import json
import os
import pathlib
import sys
import time


class Side:
    """A running agent and its binary."""

    def __init__(self, binary, address, dns):
        self.binary, self.address, self.dns = binary, address, dns

    def send(self, method, target, body=None):
        """Returns the status and the body, decoded if it is JSON."""
        connection = http.client.HTTPConnection(self.address, timeout=60)
        connection.request(method, target, (json.dumps(body) if isinstance(body, dict) else body or "").encode())
        response = connection.getresponse()
        text = response.read().decode(errors="replace")
        connection.close()
        is_json = text and "json" in response.getheader("Content-Type", "")
        return response.status, json.loads(text) if is_json else text

    def must(self, method, target, body=None):
        status, value = self.send(method, target, body)
        assert status == 200, (self.binary, target, status, value)
        return value

    def until(self, target, condition):
        """Reads until the response meets the condition, and returns it."""
        deadline = time.monotonic() + 90
        while not condition(value := self.must("GET", target)):
            assert time.monotonic() < deadline, (self.binary, target, value)
            time.sleep(0.05)
        return value


def listed(part):
    """Returns the known differences of a part. Each paragraph of the file begins with its reason."""
    for paragraph in pathlib.Path(__file__).with_name("differences.txt").read_text().split("\n\n"):
        assert paragraph.startswith("# "), f"no reason for: {paragraph}"
        yield from (line for line in paragraph.splitlines() if line.startswith(f"{part}: "))


def differences(theirs, ours, path=""):
    """Yields the paths at which two results differ. Later versions of Consul add fields, so ours may have more."""
    if isinstance(theirs, dict) and isinstance(ours, dict):
        for key, value in theirs.items():
            yield from differences(value, ours.get(key), f"{path}.{key}")
    elif isinstance(theirs, list) and isinstance(ours, list) and len(theirs) == len(ours):
        for one, other in zip(theirs, ours):
            yield from differences(one, other, path)
    elif theirs != ours:
        yield path, theirs, ours


def main(part, *sides):
    known, found, count = set(listed(part)), {}, 0
    for name, theirs, ours in importlib.import_module(part).cases(Side(*sides[:3]), Side(*sides[3:])):
        count += 1
        for path, one, other in differences(theirs, ours):
            found[f"{part}: {name} @{path}"] = f"\n    Consul:    {one!r:.300}\n    Callboard: {other!r:.300}"
    faults = [f"not listed: {name}{values}" for name, values in found.items() if name not in known]
    faults += [f"listed, but the same: {name}" for name in sorted(known - found.keys())]
    print(*faults, f"{part}: {count} cases, {len(found)} differences", sep="\n")
    return bool(faults)


if __name__ == "__main__":
    has_faults = main(*sys.argv[1:])
    # The agents still probe our TLS servers, whose threads can crash while a normal exit frees OpenSSL.
    sys.stdout.flush()
    os._exit(has_faults)
