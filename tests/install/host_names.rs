//! An outside API whose name changes its addresses, called through a sidecar. The control node is
//! also the DNS server of the host, with a TTL of zero.

use callboard_tests::needs;

use crate::site::{OWN, Site};

/// Each server responds with the last number of its address. 10.0.0.1 is silent.
const SETUP: &str = r#"
    cat >api.py <<'END'
import http.server, os, sys
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def do_GET(self):
        self.send_response(503 if os.path.exists("broken-" + sys.argv[1]) else 200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(sys.argv[1].encode() + b"\n")
http.server.ThreadingHTTPServer(("10.0.0." + sys.argv[1], 8080), Handler).serve_forever()
END
    for n in 2 3; do ip address add 10.0.0.$n/32 dev lo; python3 api.py $n 2>/dev/null & done
    ip neighbour add 10.0.0.1 lladdr 02:00:00:00:00:01 dev eth0
    rm -f /etc/resolv.conf; printf 'nameserver 127.0.0.1\noptions timeout:1\n' >/etc/resolv.conf
    callboard agent -dev -dns-port 53 &>node.log &
    node=$!
    add() { callboard services register -name dns -id $1 -address 10.0.0.$1 -port 1; }
    reached() { for _ in {1..8}; do curl -fsS 127.0.0.1:$1 2>&1 || true; done | sort -u | tr -d '\n'; }
    until_reached() { for port in 9101 9102; do until [ "$(reached $port)" = $1 ]; do sleep 0.2; done; done; }
    until add 2; do sleep 0.2; done
    for name in api db; do callboard services register -name $name -address dns.service.consul -port 8080; done
    callboard services register -name new -address new.example -port 8080
    callboard-sidecar --upstream api=9101 --upstream db=9102,protocol=tcp --upstream new=9103 &>sidecar.log &
    until_reached 2
"#;

#[test]
#[ignore = "needs root for namespaces: cargo verify"]
fn requests_and_connections_follow_the_addresses_of_a_name() {
    for program in ["bash", "curl", "python3"] {
        needs::program(program);
    }
    let mut site = Site::new(&[]);
    site.check(OWN, SETUP, "");

    // Both addresses get calls, until one fails them.
    site.check(OWN, "add 3; until_reached 23", "");
    site.check(
        OWN,
        "touch broken-3; until [ \"$(reached 9101)\" = 2 ]; do :; done; rm broken-3",
        "",
    );

    // The old address still responds on its open connection.
    site.check(
        OWN,
        "callboard services deregister -id 2; until_reached 3",
        "",
    );

    // A silent first address costs no call.
    let both = "echo \"$(reached 9101) $(reached 9102)\"";
    site.check(OWN, &format!("add 1; sleep 2; {both}"), "3 3");

    // Nor does a silent DNS, unless the name was never resolved.
    site.check(OWN, &format!("kill -STOP $node; sleep 2; {both}"), "3 3");
    site.until_shown(OWN, "curl -sS 127.0.0.1:9103", "…resolving its name: …");
    site.check(
        OWN,
        "until grep 'keeping its last addresses' sidecar.log; do sleep 0.2; done",
        "",
    );
    site.check(OWN, &format!("{both}; kill -CONT $node"), "3 3");
}
