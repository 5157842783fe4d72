"""Commands: `consul` against Consul, compared with `consul` and with `callboard` against Callboard.

Compares the exit code, the words of standard output, and whether standard error is used.
"""

import concurrent.futures
import os
import re
import shlex
import subprocess
import tempfile

# The list leaves nothing behind, so that it can run twice against one agent. After `~`, the output describes the agent
# or the run, and only its presence is compared.
COMMANDS = r"""
kv put a/b one
kv put -flags=7 a/c two
kv put -base64 a/d "aGVs\nbG8=\n"
kv put a/e
kv put -cas -modify-index=1 a/b x
kv put
kv get a/b
kv get a/e
kv get -base64 a/c
kv get none
kv get -recurse
kv get -recurse none
kv get -keys
kv get -keys -separator= a
kv export a
kv export none
kv import '[{"key":"a/i","value":"aGVs\u000abG8="}]'
kv delete none
kv delete
kv delete -recurse a
catalog datacenters
catalog services -node-meta=a=b
catalog services -node=none
catalog nodes -node-meta=a=b
catalog nodes -service=none
services register -name=web -port=80 -tag=b -tag=a
maint -enable -service=web -reason=why
maint
maint -disable -service=web
maint -enable -service=none
catalog services -tags
intention create -deny a b
intention check a b
intention check b a
intention delete a b
intention get a b
services deregister -id=web
config list -kind=service-defaults
config read -kind=service-defaults -name=none
config delete -kind=service-defaults -name=none
members -status=failed
watch -type=key -key=none
watch -type=service -service=none
lock a echo held
lock -child-exit-code a false
kv delete -recurse a/
rtt none
reload
~members
~catalog nodes
~info
~event -name=deploy
~operator raft list-peers
~operator autopilot get-config
~connect ca get-config
~snapshot save saved
~snapshot inspect saved
snapshot restore saved
snapshot restore none
~tls cert create -server
""".strip().splitlines()
DEBUG = "~debug -duration=10s -interval=5s -output=debug"


def run(binary, side, line, directory):
    arguments = shlex.split(line.lstrip("~").replace(r"\n", "\n"))
    environment = {**os.environ, "CONSUL_HTTP_ADDR": side.address}
    if line == "catalog services -tags":
        side.until("/v1/catalog/service/web", bool)
    done = subprocess.run([binary, *arguments], cwd=directory, env=environment, input="", capture_output=True, text=True)
    output = bool(done.stdout) if line.startswith("~") else re.sub(r"[ \t]+", " ", done.stdout).replace(" \n", "\n")
    return {"failed": done.returncode != 0, "code": done.returncode, "stdout": output, "stderr": bool(done.stderr)}


def cases(consul, callboard):
    pairs = [(consul.binary, consul), (consul.binary, callboard), (callboard.binary, callboard)]

    def results(pair, lines):
        directory = tempfile.mkdtemp(dir=".")
        subprocess.run([consul.binary, "tls", "ca", "create"], cwd=directory, check=True, capture_output=True)
        return [run(*pair, line, directory) for line in lines]

    with concurrent.futures.ThreadPoolExecutor() as pool:
        slow = [pool.submit(results, pair, [DEBUG]) for pair in pairs]
        quick = [results(pair, COMMANDS) for pair in pairs]
    for line, expected, theirs, ours in zip([*COMMANDS, DEBUG], *(a + b.result() for a, b in zip(quick, slow))):
        yield f"consul {line}", expected, theirs
        yield f"callboard {line}", expected, ours
