//! A name means to the sidecar what it means to the system: compares the address that a call reaches
//! with the answer of `getaddrinfo`, over generated `resolv.conf` and hosts files.

use callboard_tests::{needs, seed};
use fastrand::Rng;

use crate::site::{OWN, Site};

const CASES: usize = 24;

/// Name server 127.0.0.N responds with 127.N.D.1, where D tells the search domain: 1 for none, 2 for
/// `corp`, 3 for `lab`. But 127.0.0.13 knows only `lab`, 14 fails, 15 is silent, and 16 is closed.
/// The HTTP server responds with the address at which it was called.
const SETUP: &str = r#"
    cat >servers.py <<'END'
import http.server, socket, threading
def serve_names(number):
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind(("127.0.0.%d" % number, 53))
    while number != 15:
        query, client = server.recvfrom(512)
        question = query[12:query.index(0, 12) + 5]
        domain = 2 if b"corp" in question else 3 if b"lab" in question else 1
        code = 2 if number == 14 else 3 if number == 13 and domain != 3 else 0
        has_answer = code == 0 and question[-3] == 1
        answer = bytes([192, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 127, number, domain, 1]) * has_answer
        server.sendto(query[:2] + bytes([133, 128 + code, 0, 1, 0, has_answer, 0, 0, 0, 0]) + question + answer, client)
    threading.Event().wait()
for number in range(11, 16):
    threading.Thread(target=serve_names, args=[number]).start()
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(self.connection.getsockname()[0].encode())
http.server.ThreadingHTTPServer(("", 8080), Handler).serve_forever()
END
    python3 servers.py 2>/dev/null &
    callboard agent -dev -client 0.0.0.0 -hcl 'http_config { allowed_hosts = ["registry.example"] }' &>node.log &
    until callboard members && curl -s 127.0.0.1:8080; do sleep 0.2; done &>/dev/null
    set_files() { rm -f /etc/resolv.conf /etc/hosts; printf "$1" >/etc/resolv.conf; printf "$2" >/etc/hosts; }
    of_system() { python3 -c 'import socket, sys; print(socket.getaddrinfo(sys.argv[1], 80)[0][4][0])' $1 2>/dev/null || echo none; }
    of_sidecar() { curl -fs -H "Host: $1" 127.0.0.1:9100 || echo none; }
"#;

fn site() -> Site {
    for program in ["bash", "curl", "python3"] {
        needs::program(program);
    }
    let mut site = Site::new(&[]);
    site.check(OWN, SETUP, "");
    site
}

/// Returns a `resolv.conf` as an argument of `printf`.
fn resolv_conf(rng: &mut Rng) -> String {
    let mut lines = vec!["options timeout:1 attempts:1".to_owned()];
    for _ in 0..rng.usize(1..=4) {
        let note = ["", " # the office", " ; old"][rng.usize(..3)];
        lines.push(format!("nameserver 127.0.0.{}{note}", rng.u8(11..=16)));
    }

    let others = [
        "search corp lab",
        "search lab.",
        "domain corp",
        "options ndots:2",
        "options ndots:0 edns0 trust-ad",
        "# nameserver 127.0.0.12",
        "nameserver nonsense",
    ];
    lines.extend(
        others
            .iter()
            .filter(|_| rng.u8(..3) == 0)
            .map(ToString::to_string),
    );
    rng.shuffle(&mut lines);
    lines.join("\\n") + "\\n"
}

fn hosts_file(rng: &mut Rng, name: &str) -> String {
    let name = name.trim_end_matches('.');
    let line = match rng.u8(..8) {
        0 => format!("127.9.9.9 {name}"),
        1 => format!("127.9.9.9\\tother {} # an alias", name.to_uppercase()),
        2 => format!("127.9.9.9 {name}.corp"),
        3 => format!("# 127.9.9.9 {name}"),
        _ => String::new(),
    };
    format!("127.0.0.1 localhost\\n{line}\\n")
}

#[test]
#[ignore = "needs root for namespaces: cargo verify"]
fn a_call_reaches_the_address_that_getaddrinfo_gives() {
    let mut site = site();
    let start = "callboard-sidecar --outbound 9100 &>sidecar.log &";
    site.check(OWN, start, "");
    site.until(OWN, "curl -s 127.0.0.1:9100");

    let mut rng = Rng::with_seed(seed::seed());
    for case in 0..CASES {
        let name = format!(
            "db{case}{}",
            ["", ".example", ".example.", ".eu.example"][rng.usize(..4)]
        );
        let files = format!(
            "'{}' '{}'",
            resolv_conf(&mut rng),
            hosts_file(&mut rng, &name)
        );
        let compare = format!(
            r#"set_files {files}
            callboard services register -name s{case} -address {name} -port 8080 >/dev/null
            ours=$(of_sidecar s{case}); theirs=$(of_system {name})
            [ "$ours" = "$theirs" ] && echo same || echo "$ours, but the system says $theirs""#
        );
        site.check(OWN, &compare, "same");
    }
}

#[test]
#[ignore = "needs root for namespaces: cargo verify"]
fn a_silent_first_name_server_costs_no_call_and_hides_no_registry() {
    let mut site = site();
    let start = r"set_files 'nameserver 127.0.0.15\nnameserver 127.0.0.11\n' ''
        callboard services register -name api -address api.example -port 8080 >/dev/null
        callboard-sidecar --control registry.example:8500 --outbound 9100 --upstream api=9101 &>sidecar.log &";
    site.check(OWN, start, "");
    site.until(OWN, "[ $(of_sidecar api) = 127.11.1.1 ]");

    // Each lookup takes 5 s, and no later call waits for one.
    let calls = "for _ in 1 2 3; do sleep 1.5; curl -fsm 4 127.0.0.1:9101; echo; done | uniq";
    site.check(OWN, calls, "127.11.1.1");
}
