//! The two edges of the secure shop: a browser, a renewal, a bad release, and other routes.

use callboard_tests::{binaries, needs, tools, wait};

use super::{CUSTOMERS, Shop, URL, issue_a_certificate};
use crate::hosts::LIMIT;
use crate::site::OWN;

#[test]
#[ignore = "needs Chromium, Node.js, Redis, and root for namespaces: cargo verify"]
fn a_browser_orders_through_two_edges_that_outlast_a_renewal_and_a_bad_release() {
    needs::program("chromium");
    needs::program("openssl");
    let mut shop = Shop::secure();

    shop.open(&CUSTOMERS);
    renew_the_certificate(&mut shop);
    order_with_chromium(&mut shop);
    add_a_route(&mut shop);
    shop.await_orders();
    shop.close(URL);

    a_bad_release_aborts_itself(&mut shop);
    shop.open(&CUSTOMERS);
    shop.close(URL);

    let site = &mut shop.site;
    let verify = "systemd-analyze verify /etc/systemd/system/callboard-app-edge.service 2>&1 | \
                  grep -c callboard-app || true";
    site.check("h2", verify, "0");

    let removal = r#"sed -i '/edges.edge/,/^hosts/s/"h2", //' site.toml; callboard site apply"#;
    site.check(OWN, removal, "remove edge from h2");
    site.sync("h2", "Removed edge");
}

/// The edges take it without a restart.
fn add_a_route(shop: &mut Shop) {
    let route =
        r#"sed -i 's|=web"|&, "shop.example.com/health=api"|' site.toml; callboard site apply"#;
    shop.site.check(OWN, route, "allow edge to call api");
    for (host, customer) in ["h2", "h3"].into_iter().zip(CUSTOMERS) {
        shop.site.sync(host, "Kept api\nUpdated edge");
        let health = format!("curl -fsS {customer}health");
        shop.site
            .until(OWN, &format!("{health} >page && ! grep placed page"));
    }
}

fn renew_the_certificate(shop: &mut Shop) {
    issue_a_certificate(&mut shop.site);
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
    let describe = r#"callboard release prepare web -version 2
        sed -i '/services.web/,/^hosts/s/"h1"]/"h1", "h2"]\non.h2.version = 2/' site.toml
        callboard site apply"#;
    site.check(OWN, describe, "add web on h2");
    let deploy = "sed -i 's/await result.text()/await result.txt()/' /srv/shop/web.mjs";
    site.check("h2", deploy, "");
    site.sync("h2", "Started web");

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
