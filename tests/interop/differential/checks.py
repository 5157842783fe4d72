"""Health checks of unusual services: the status, and for some the request that arrived.

Both agents trust the file `roots.pem` of the working directory, which they read at their first TLS check.
"""

import contextlib
import pathlib
import socket
import ssl
import subprocess
import threading
import time

OK = b"HTTP/1.1 200 OK\r\n"
RESPONSES = {
    "folded header": OK + b"A: b\r\n c\r\n\r\n",
    "many headers": OK + b"".join(b"H%d: v\r\n" % n for n in range(3000)) + b"\r\n",
    "long header": OK + b"A: " + b"x" * 300_000 + b"\r\n\r\n",
    "space before colon": OK + b"A : b\r\n\r\n",
    "space in name": OK + b"A b: c\r\n\r\n",
    "empty name": OK + b": c\r\n\r\n",
    "control character": OK + b"A: \x01\xff\r\n\r\n",
    "no colon": OK + b"words\r\n\r\n",
    "bare line feeds": b"HTTP/1.0 200 OK\nA: b\n\nbody",
    "no reason": b"HTTP/1.1 200\r\n\r\n",
    "two spaces": b"HTTP/1.1  200  OK\r\n\r\n",
    "version 1.2": b"HTTP/1.2 200 OK\r\n\r\n",
    "version 2.0": b"HTTP/2.0 200 OK\r\n\r\n",
    "interim": b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Hints\r\n\r\n" + OK + b"\r\n",
    "short body": OK + b"Content-Length: 9\r\n\r\nx",
    "long body": OK + b"Content-Length: 1\r\n\r\nxyz",
    "length twice": OK + b"Content-Length: 1\r\nContent-Length: 1\r\n\r\nx",
    "two lengths": OK + b"Content-Length: 1\r\nContent-Length: 2\r\n\r\nx",
    "empty length": OK + b"Content-Length: \r\n\r\n",
    "broken chunk": OK + b"Transfer-Encoding: chunked\r\n\r\nzz",
    "chunks in 1.0": b"HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
    "identity": OK + b"Transfer-Encoding: identity\r\n\r\nx",
    "broken gzip": OK + b"Content-Encoding: gzip\r\n\r\nx",
    "unfinished head": OK,
    "no HTTP": b"fine\n",
    "nothing": b"",
    **{f"status {code}": b"HTTP/1.1 %d X\r\n\r\n" % code for code in (204, 299, 302, 304, 429, 500)},
}
PATHS = ["", "?a=b", "/a b", "/é", "/a#b c", "/a%20b", '/"<a>`', "/{a}|^", "/a\\b", '/?q="<a>"', "/?q=é", "//a/../b", "/a "]
NAME = "-addext subjectAltName=DNS:localhost"
CURVE = "-newkey ec -pkeyopt ec_paramgen_curve:"
# What the output must say where rustls cannot follow.
CAUSES = {"short key": "2048 bits", "P-521": "P-521", "old cipher": "cipher", "TLS 1.1": "TLS 1.2"}


def serve(response=None, tls=None):
    """Starts a server and returns its port. Without a response, it returns the request line."""
    listener = socket.create_server(("127.0.0.1", 0))

    def answer(stream):
        # Some cases are about a failed handshake.
        with contextlib.suppress(OSError), tls.wrap_socket(stream, server_side=True) if tls else stream as stream:
            line = stream.recv(65536).split(b"\r\n")[0]
            stream.sendall(OK + b"\r\n" + line if response is None else response)
            stream.shutdown(socket.SHUT_WR)
            while stream.recv(65536):
                pass

    def accept():
        while True:
            threading.Thread(target=answer, args=listener.accept()[:1], daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return listener.getsockname()[1]


def certificate(name, options, trusted=True):
    command = f"openssl req -x509 -nodes -subj /CN=localhost/O={name} -keyout {name}.key -out {name}.pem {options}"
    subprocess.run(command.split(), check=True, capture_output=True)
    if trusted:
        with open("roots.pem", "a") as roots:
            roots.write(pathlib.Path(f"{name}.pem").read_text())
    return name


def reissued(name, options):
    """Returns a certificate that `openssl x509` makes from a request: of version 1, unless it has extensions."""
    request = f"openssl req -new -nodes {CURVE}P-256 -subj /CN=localhost/O={name} {NAME} -keyout {name}.key"
    subprocess.run(f"{request} -out {name}.csr && openssl x509 -req -in {name}.csr -out {name}.pem {options}", shell=True, check=True, capture_output=True)
    return name


def context(name, version=ssl.TLSVersion.TLSv1_3, ciphers="ALL"):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.set_ciphers(f"{ciphers}:@SECLEVEL=0")
    tls.minimum_version = tls.maximum_version = version
    tls.load_cert_chain(f"{name}.pem", f"{name}.key")
    return tls


def tls_servers():
    plain = certificate("plain", f"-newkey rsa:2048 {NAME}")
    by_plain, small = "-CA plain.pem -CAkey plain.key", f"{CURVE}P-256"
    version_1 = reissued("v1", "-key v1.key")
    return {
        "self-signed": context(plain),
        "not trusted": context(certificate("unknown", f"{small} {NAME}", trusted=False)),
        "other name": context(certificate("other", f"{small} -addext subjectAltName=DNS:other")),
        "common name only": context(certificate("common", small)),
        "for clients": context(certificate("client", f"{small} {NAME} -addext extendedKeyUsage=clientAuth")),
        "critical extension": context(certificate("critical", f"{small} {NAME} -addext 1.2.3.4=critical,DER:0500")),
        "issued": context(reissued("issued", f"{by_plain} -copy_extensions copy")),
        "issued in version 1": context(reissued("old", by_plain)),
        "expired": context(reissued("expired", f"{by_plain} -days 0")),
        "issued as a CA": context(certificate("sub", f"{small} {NAME} {by_plain}", trusted=False)),
        "version 1": context(version_1),
        "version 1 in TLS 1.2": context(version_1, ssl.TLSVersion.TLSv1_2),
        "Ed25519": context(certificate("edwards", f"-newkey ed25519 {NAME}")),
        "P-384": context(certificate("p384", f"{CURVE}P-384 {NAME}"), ssl.TLSVersion.TLSv1_2),
        "P-521": context(certificate("p521", f"{CURVE}P-521 {NAME}")),
        "short key": context(certificate("short", f"-newkey rsa:1024 {NAME}")),
        "old cipher": context(plain, ssl.TLSVersion.TLSv1_2, "AES128-SHA"),
        "TLS 1.1": context(plain, ssl.TLSVersion.TLSv1_1),
    }


def definitions():
    echo = f"127.0.0.1:{serve()}"
    for name, response in RESPONSES.items():
        yield name, {"HTTP": f"http://127.0.0.1:{serve(response)}"}
    for path in PATHS:
        yield f"path '{path}'", {"HTTP": f"http://{echo}{path}"}
    redirect = f"HTTP/1.1 302 Found\r\nLocation: http://{echo}/é b\r\n\r\n".encode()
    yield "path of a redirect", {"HTTP": f"http://127.0.0.1:{serve(redirect)}"}
    yield "upper-case scheme", {"HTTP": f"HTTP://{echo}"}
    yield "no host", {"HTTP": f"http://:{serve()}/"}
    yield "password", {"HTTP": f"http://a:b@c%20@{echo}"}
    yield "method", {"HTTP": f"http://{echo}", "Method": "get"}
    yield "headers", {"HTTP": f"http://{echo}", "Header": {"A": ["é", ""], "Host": ["h"], "B": []}}
    yield "TCP", {"TCP": echo}
    yield "TCP without host", {"TCP": f":{serve()}"}
    for name, tls in tls_servers().items():
        url = f"https://localhost:{serve(tls=tls)}"
        yield name, {"HTTP": url}
        yield f"{name}, unverified", {"HTTP": url, "TLSSkipVerify": True}


def cases(consul, callboard):
    checks = dict(definitions())

    # The certificate that is valid for no time must have expired.
    time.sleep(1.1)

    def results(side):
        for name, check in checks.items():
            side.must("PUT", "/v1/agent/check/register", {"Name": name, "Interval": "2s", "Timeout": "30s", **check})
        return side.until("/v1/agent/checks", lambda rows: all(rows[name]["Output"] for name in checks))

    def shown(row):
        return row["Status"], row["Output"].partition("Output: ")[2] if row["Name"].startswith("path") else ""

    theirs, ours = results(consul), results(callboard)
    for name in checks:
        yield name, shown(theirs[name]), shown(ours[name])
        cause, output = CAUSES.get(name.removesuffix(", unverified"), ""), ours[name]["Output"]
        if cause not in output:
            yield f"cause of {name}", cause, output
