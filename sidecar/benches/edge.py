#!/usr/bin/env python3
"""CPU for a request and for a handshake, and memory of idle connections: the edge beside HAProxy, nginx and Traefik, with TLS.

    cargo build --release --package callboard-sidecar
    cargo build --package callboard-control
    sidecar/benches/edge.py target/release/callboard-sidecar --control target/debug/callboard --traefik PATH

The method is that of proxy.py. Every proxy routes by host, sets the forwarding headers, and has the same P-256 certificate.
A request is a GET over HTTP/1.1 or HTTP/2. A handshake is a new connection with TLS 1.3 and X25519, no resumption, and one request.
"""

import argparse
import json
import resource
import shutil
import socket
import ssl
import statistics
import subprocess
import time

from proxy import NGINX, Processes, Registry, cpu_seconds, family, free_port, instance, resident_kb, wait_for

HOST = "shop.test"
HANDSHAKES = 1_000

HAPROXY = """global
  nbthread 1
  maxconn {maxconn}
  # It reserves two descriptors for each connection, and an idle one uses one.
  no strict-limits
defaults
  mode http
  timeout connect 2s
  timeout client 600s
  timeout server 60s
  http-reuse always
frontend in
  bind 127.0.0.1:{port} ssl crt {pem} alpn h2,http/1.1
  http-request set-header X-Forwarded-For %[src]
  http-request set-header X-Real-IP %[src]
  http-request set-header X-Forwarded-Proto https
  http-request set-header X-Forwarded-Host %[req.hdr(host)]
  http-request set-header X-Forwarded-Port %[dst_port]
  use_backend web if {{ req.hdr(host),field(1,:) -i {host} }}
backend web
  server web-1 127.0.0.1:{backend}
"""

NGINX_SITE = """upstream web {{ server 127.0.0.1:{backend}; keepalive 256; keepalive_requests 100000000; }}
server {{ listen 127.0.0.1:{port} ssl http2; server_name {host}; ssl_protocols TLSv1.2 TLSv1.3;
ssl_certificate {pem}; ssl_certificate_key {pem};
location / {{ proxy_pass http://web; proxy_http_version 1.1; proxy_set_header Connection ''; proxy_set_header Host $host;
proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Real-IP $remote_addr; proxy_set_header X-Forwarded-Proto $scheme;
proxy_set_header X-Forwarded-Host $host; proxy_set_header X-Forwarded-Port $server_port; }} }}"""


def certificate(processes):
    """Returns a file with a certificate and its key."""
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "90",
               "-subj", f"/CN={HOST}", "-addext", f"subjectAltName=DNS:{HOST}", "-keyout", "-"]
    return processes.write("shop.pem", subprocess.run(command, capture_output=True, check=True).stdout)


def start_proxies(args, processes, registry, backend):
    """Returns the name, the port and the process id of each proxy that is installed."""
    values = {"host": HOST, "backend": backend, "pem": certificate(processes), "maxconn": args.idle + 500}
    proxies = []

    def start(name, port, *command):
        proxies.append((name, port, processes.start(0, *command).pid))
        wait_for(name, port)

    # All connections come from one address, so the limit of a client is raised.
    port = free_port()
    edge = {"listen": port, "cert_dir": processes.directory, "routes": [f"{HOST}=web"], "client_connections_max": values["maxconn"]}
    settings = {"control": [registry.address], "connections_max": values["maxconn"], "edge": edge}
    start("edge", port, args.sidecar, "--config", processes.write("edge.json", json.dumps(settings)))

    if shutil.which("haproxy"):
        port = free_port()
        start("haproxy", port, "haproxy", "-db", "-f", processes.write("haproxy.cfg", HAPROXY.format(port=port, **values)))

    port = free_port()
    config = NGINX.format(directory=processes.directory, name="proxy", http=NGINX_SITE.format(port=port, **values))
    start("nginx", port, "nginx", "-c", processes.write("proxy.conf", config))

    if args.traefik:
        port = free_port()
        routes = {"tls": {"certificates": [{"certFile": values["pem"], "keyFile": values["pem"]}]},
                  "http": {"routers": {"web": {"rule": f"Host(`{HOST}`)", "service": "web", "tls": {}}},
                           "services": {"web": {"loadBalancer": {"servers": [{"url": f"http://127.0.0.1:{backend}"}]}}}}}
        start("traefik", port, args.traefik, f"--entrypoints.in.address=127.0.0.1:{port}", "--global.checknewversion=false",
              f"--providers.file.filename={processes.write('routes.yml', json.dumps(routes))}")
    return proxies


def requests(port, seconds, *options):
    """Sends 32 requests at once, and returns how many succeeded."""
    command = ["taskset", "-c", "1", "h2load", "-t1", f"-D{seconds}", f"--connect-to=127.0.0.1:{port}", *options, f"https://{HOST}/"]
    text = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    return int(text.split("status codes: ")[1].split()[0])


def client_context():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.set_ecdh_curve("X25519")
    return context


def connect(port, context):
    """Returns a new connection that has made one request."""
    plain = socket.create_connection(("127.0.0.1", port))
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    client = context.wrap_socket(plain, server_hostname=HOST)
    client.sendall(f"GET / HTTP/1.1\r\nhost: {HOST}\r\n\r\n".encode())
    response = client.recv(4096)
    assert response.startswith(b"HTTP/1.1 200"), response
    return client


def handshakes(port):
    context = client_context()
    for _ in range(HANDSHAKES):
        connect(port, context).close()
    return HANDSHAKES


def measure(args, proxies):
    loads = {"HTTP/1.1": lambda port: requests(port, args.seconds, "--h1", "-c32"),
             "HTTP/2": lambda port: requests(port, args.seconds, "-c4", "-m8"),
             "handshake": handshakes}
    cpu_us = {(name, title): [] for name, _, _ in proxies for title in loads}
    # The first round only warms up.
    for _ in range(args.rounds + 1):
        for title, load in loads.items():
            for name, port, pid in proxies:
                pids = family(pid)
                before = cpu_seconds(pids)
                count = load(port)
                cpu_us[name, title].append((cpu_seconds(pids) - before) * 1e6 / count)

    print(f"CPU in us, medians of {args.rounds} rounds, with the ratio to the edge; memory with {args.idle} idle connections")
    print(f"{'':10}" + "".join(f"{title:>18}" for title in loads) + f"{'MB':>8}{'KB each':>9}")
    for name, port, pid in proxies:
        line = f"{name:10}"
        for title in loads:
            own, edge = cpu_us[name, title][1:], cpu_us["edge", title][1:]
            line += f"{statistics.median(own):11.1f} ({statistics.median(a / b for a, b in zip(own, edge)):.2f})"

        before = resident_kb(family(pid))
        context = client_context()
        clients = [connect(port, context) for _ in range(args.idle)]
        # The edge takes some seconds to give back the buffers of idle connections.
        time.sleep(10)
        after = resident_kb(family(pid))
        print(f"{line}{after / 1024:8.0f}{(after - before) / args.idle:9.1f}", flush=True)
        for client in clients:
            client.close()


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("sidecar", help="binary of the sidecar")
    parser.add_argument("--control", required=True, help="binary of the control node")
    parser.add_argument("--traefik", default=shutil.which("traefik"))
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=1)
    parser.add_argument("--idle", type=int, default=10_000, help="idle connections to open")
    args = parser.parse_args()
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))

    processes = Processes()
    try:
        registry = Registry(processes, args.control)
        backend = free_port()
        config = NGINX.format(directory=processes.directory, name="instance", http=instance("http1", backend, {}))
        processes.start(1, "nginx", "-c", processes.write("instance.conf", config))
        wait_for("the instance", backend)
        registry.list(backend)
        proxies = start_proxies(args, processes, registry, backend)
        time.sleep(1)
        measure(args, proxies)
    finally:
        processes.stop()
        shutil.rmtree(processes.directory, ignore_errors=True)


main()
