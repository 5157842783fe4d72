"""HTTP requests: the status, and the body of a success."""

import pathlib
import re
import subprocess

UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
OF_ONE_RUN = {"Index", "CreateIndex", "ModifyIndex", "ContentHash", "LTime"}


def plain(value):
    """Removes what differs between two runs, and empty fields, whose form depends on Consul's version."""
    if isinstance(value, dict):
        fields = ((key, plain(field)) for key, field in value.items() if key not in OF_ONE_RUN)
        return {key: field for key, field in fields if field not in (None, {}, [], "")}
    if isinstance(value, list):
        return [plain(item) for item in value]
    return UUID.sub("UUID", value) if isinstance(value, str) else value


def result(side, line):
    status, body = side.send(*line.split(" ", 2))
    return {"body": plain(body)} if status == 200 else status


def overridden_tags(side):
    """The tags after a write to the catalog that omits EnableTagOverride, once the agent has restored the flag."""
    service = {"Name": "db", "Port": 1, "Tags": ["replica"], "EnableTagOverride": True}
    side.must("PUT", "/v1/agent/service/register", service)
    node = side.until("/v1/catalog/service/db", bool)[0]["Node"]
    written = {"ID": "db", "Service": "db", "Port": 1, "Tags": ["primary"]}
    side.must("PUT", "/v1/catalog/register", {"Node": node, "SkipNodeUpdate": True, "Service": written})
    # Consul compares its services with the catalog when its token changes, and otherwise only once a minute.
    side.must("PUT", "/v1/agent/token/agent", {"Token": "anonymous"})
    return side.until("/v1/catalog/service/db", lambda rows: rows[0]["ServiceEnableTagOverride"])[0]["ServiceTags"]


def with_ca_key(side, key):
    return side.send("PUT", "/v1/connect/ca/configuration", {"Provider": "consul", "Config": {"PrivateKey": key}})[0]


def cases(*sides):
    for line in filter(None, pathlib.Path(__file__).with_name("requests.txt").read_text().splitlines()):
        yield line, *(result(side, line) for side in sides)
    yield "overridden tags", *map(overridden_tags, sides)
    for command in ["ecparam -genkey -noout -name prime256v1", "ecparam -genkey -noout -name secp384r1", "genrsa -traditional"]:
        key = subprocess.check_output(["openssl", *command.split()], text=True)
        yield f"CA key of {command}", *(with_ca_key(side, key) for side in sides)
