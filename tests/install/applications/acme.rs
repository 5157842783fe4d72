//! An edge of a site that gets its certificate by ACME, with the restrictions of its unit.

use callboard_tests::needs;

use super::{FILES, cluster};

/// Starts Pebble on a host, with a name server by which every name leads to that host.
const PEBBLE: &str = r#"mkdir -p /srv/ca; cd /srv/ca
openssl req -x509 -newkey rsa:2048 -nodes -keyout api.key -out api.crt -subj /CN=pebble \
  -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE 2>/dev/null
echo '{"pebble": {"listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000",
  "certificate": "api.crt", "privateKey": "api.key", "httpPort": 80}}' >pebble.json
chmod -R a+rX /srv
pebble-challtestsrv -http01= -https01= -tlsalpn01= -defaultIPv6= -dns01=127.0.0.1:8053 \
  -management=127.0.0.1:0 &>dns.log &
PEBBLE_VA_NOSLEEP=1 pebble -config=pebble.json -dnsserver=127.0.0.1:8053 &>pebble.log &
cd "$OLDPWD""#;
const FETCH_ROOT: &str =
    "curl -fsS --cacert /srv/ca/api.crt https://127.0.0.1:15000/roots/0 -o root.crt";
const VISIT: &str =
    "curl -fsS --cacert root.crt --resolve shop.test:443:10.0.0.1 https://shop.test/";

#[test]
#[ignore = "needs Pebble, and root for namespaces: cargo verify"]
fn an_edge_gets_its_certificate_and_keeps_it_without_the_control_node() {
    needs::program("pebble");
    let mut site = cluster();
    site.check(
        "h1",
        "mkdir -p /srv/web; echo hello >/srv/web/index.html",
        "",
    );
    site.check("h1", PEBBLE, "");
    site.until("h1", FETCH_ROOT);

    site.apply(FILES);
    site.apply(
        "[edges.edge]
        hosts = ['h1']
        routes = ['shop.test=web']
        acme = 'ops@example.test'
        acme_directory = 'https://127.0.0.1:14000/dir'
        acme_ca_file = '/srv/ca/api.crt'",
    );
    site.sync("h1", "Started edge");
    site.until_shown("h1", VISIT, "hello");

    let restart = "systemctl stop callboard; systemctl restart callboard-app-edge
        ! systemctl is-active callboard";
    site.check("h1", restart, "inactive");
    site.until_shown("h1", VISIT, "hello");
    site.check("h1", "grep -c 'Added order' /srv/ca/pebble.log", "1");
}
