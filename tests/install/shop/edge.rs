//! Opens the secure shop to browsers, through two edges, as the page about the edge says.

use callboard_tests::{binaries, needs, tools, wait};

use super::{SECURE, Shop, section};
use crate::hosts::LIMIT;
use crate::site::OWN;

const PAGE: &str = "sidecar/docs/edge.md";
const URL: &str = "https://shop.example.com/";
/// A customer for each edge. Each order has a handshake of its own.
const CUSTOMERS: [&str; 2] = [
    "--resolve shop.example.com:443:10.0.0.2 https://shop.example.com/",
    "--resolve shop.example.com:443:10.0.0.3 https://shop.example.com/",
];

#[test]
#[ignore = "needs Chromium, Node.js, Redis, and root for namespaces: cargo verify"]
fn a_browser_orders_through_two_edges_that_outlast_a_renewal_and_a_bad_release() {
    needs::program("chromium");
    needs::program("openssl");
    let mut shop = Shop::build(SECURE);
    give_hosts_an_edge(&mut shop);

    shop.open(&CUSTOMERS);
    renew_the_certificate(&mut shop);
    order_with_chromium(&mut shop);
    shop.await_orders();
    shop.close(URL);

    a_bad_release_aborts_itself(&mut shop);
    shop.open(&CUSTOMERS);
    shop.close(URL);

    let site = &mut shop.site;
    let verify = "systemd-analyze verify /etc/systemd/system/callboard-app-edge.service 2>&1 | \
                  grep -c callboard-app || true";
    site.check("h2", verify, "0");
    site.check(OWN, "callboard intention delete -yes edge web", "");
    let denied = "the request has failed: denied";
    site.until_shown(OWN, &format!("curl -sS {URL}"), denied);

    let removal = "callboard init -remove -yes -edge -host h2; scp -r cluster/h2 h2:";
    site.check(OWN, removal, "Removed edge from h2");
    site.check("h2", "sh h2/services.sh", "Removed edge");
}

fn give_hosts_an_edge(shop: &mut Shop) {
    let public_side = "callboard tls ca create
        cat consul-agent-ca.pem >>/etc/ssl/certs/ca-certificates.crt
        printf '10.0.0.2 shop.example.com\\n10.0.0.3 shop.example.com\\n' >>/etc/hosts";
    shop.site.check(OWN, public_side, "");
    issue_a_certificate(shop);

    // The page ends with an order. Requests that order nothing tell when it can succeed.
    let section = section(PAGE, "Give hosts an edge");
    let (steps, order) = section.split_once("Give the name both").unwrap();
    shop.site.follow(steps);
    for customer in CUSTOMERS {
        let totals = format!("curl -sS {customer}");
        shop.site.until_shown(OWN, &totals, "1 placed, 1 paid");
    }
    shop.site.follow(order);
    shop.other_orders += 1;

    let former_port = "curl -sS http://10.0.0.1/";
    shop.site.refused(OWN, former_port, "Failed to connect");
}

/// Brings a new certificate and its key to the home directories of the edges' hosts.
fn issue_a_certificate(shop: &mut Shop) {
    let commands = "callboard tls cert create -server -additional-dnsname shop.example.com
        mv dc1-server-consul-0.pem shop.crt
        mv dc1-server-consul-0-key.pem shop.key
        for host in h2 h3; do scp shop.crt shop.key $host:; done";
    shop.site.check(OWN, commands, "");
}

fn renew_the_certificate(shop: &mut Shop) {
    issue_a_certificate(shop);
    for host in ["h2", "h3"] {
        let install = "install -m 640 shop.crt shop.key /etc/certs";
        shop.site.check(host, install, "");
    }

    let public_key = "openssl x509 -in shop.crt -noout -pubkey >shop.pub";
    shop.site.check(OWN, public_key, "");
    for customer in CUSTOMERS {
        let pinned = format!("curl -sS --pinnedpubkey shop.pub {customer}");
        shop.site.until_shown(OWN, &pinned, "… placed, … paid");
    }
}

fn order_with_chromium(shop: &mut Shop) {
    let script = binaries::workspace().join("tests/install/shop/browser.mjs");
    let visit = format!(
        "node '{}' '{}' shop.crt 10.0.0.2 10.0.0.3",
        script.display(),
        tools::NPM.file("node_modules").display(),
    );
    let seen = "https://shop.example.com/ at 10.0.0.2 with h2: order …: book for 1200 cents
        https://shop.example.com/ at 10.0.0.3 with h2: order …: book for 1200 cents";
    shop.site.check(OWN, &visit, seen);
    shop.other_orders += 2;
}

/// Version 2 of `web` runs on `h2`, and fails every request. Only the edges call it.
fn a_bad_release_aborts_itself(shop: &mut Shop) {
    let site = &mut shop.site;
    let describe = "callboard release prepare web -version 2
        callboard init -host h2 -service web -version 2 -upstream api -upstream stock -- node /srv/shop/web.mjs
        scp -r cluster/h2 h2:";
    site.check(OWN, describe, "Added web on h2…");
    let deploy = "sed -i 's/await result.text()/await result.txt()/' /srv/shop/web.mjs
        sh h2/services.sh";
    site.check("h2", deploy, "Started web");

    site.check(OWN, "rm stop", "");
    for customer in CUSTOMERS {
        let visitor = format!(
            "until [ -e stop ]; do curl -sS {customer} {URL} {URL}; sleep 0.05; done >>visits 2>&1 &"
        );
        site.check(OWN, &visitor, "");
    }
    let start = "callboard release start web -version 2 -steps 50 -step-time 5s -step-calls 20";
    site.refused(OWN, start, "web version 2 is aborted");
    site.until_shown(OWN, "grep -m 1 'is not a function' visits", "result.txt…");
    site.check(OWN, "callboard top -once -caller edge", "web …% …");

    // The edges learn of the abort a moment after the command.
    wait::until_true("only the old version", LIMIT, || {
        let failed = "tail -n 100 visits | grep -cv placed || true";
        site.host(OWN).run(failed).unwrap().trim() == "0"
    });
    site.check(OWN, "touch stop; wait $(jobs -p)", "");
}
