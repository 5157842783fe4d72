"""Fixtures for the test suite of py-consul: control nodes in place of its Docker containers."""

import contextlib
import json
import os
import subprocess
import types
import uuid

import pytest
import requests


@contextlib.contextmanager
def node(**settings):
    # The checks of the suite call the node on this port. The suite runs in a network of its own.
    ports = {"http": 8500, "dns": -1, "grpc": -1}
    settings.update(ports=ports, enable_script_checks=True, log_level="warn")
    command = [os.environ["CALLBOARD"], "agent", "-dev", "-hcl", json.dumps(settings)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        try:
            address = json.loads(process.stdout.readline())["http"]
            own = requests.get(f"http://{address}/v1/agent/self", timeout=30).json()
            yield types.SimpleNamespace(port=int(address.split(":")[1]), version=own["Config"]["Version"])
        finally:
            process.kill()


@pytest.fixture
def consul_instance():
    with node() as started:
        yield started


@pytest.fixture
def consul_port(consul_instance):
    return consul_instance.port, consul_instance.version


@pytest.fixture
def acl_consul_instance():
    secret = uuid.uuid4().hex
    with node(acl={"enabled": True, "tokens": {"initial_management": secret}}) as started:
        yield started, secret
