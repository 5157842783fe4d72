//! Follows the section about fixed names, with Redis and two callers on one host under systemd.

use callboard_tests::needs;

use super::cluster;
use crate::pages::page::read;
use crate::site::Site;

const PAGE: &str = "sidecar/docs/by-name.md";

/// Waits until `vote` has counted a vote that it casts from now on.
fn until_vote_counts(site: &mut Site) {
    let last = "journalctl -u callboard-app-vote -o cat | grep -x 'cast: [0-9]*' | tail -1";
    site.check("h1", &format!("before=$({last})"), "");
    site.until("h1", &format!(r#"[ "$({last})" != "$before" ]"#));
}

#[test]
#[ignore = "needs Redis, and root for namespaces: cargo verify"]
fn two_applications_call_one_fixed_name_with_their_own_identities() {
    needs::program("redis-server");
    let mut site = cluster();
    let page = read(PAGE).unwrap();
    let (_, section) = page.split_once("## Keep the host names").unwrap();
    let (of_site, own_unit) = section.split_once("### In a unit of your own").unwrap();

    site.follow(of_site);
    until_vote_counts(&mut site);
    site.check("h1", "grep -c redis /etc/hosts || true", "0");

    // A killed unit gets a fresh copy of the host's file.
    let restarts = "systemctl show callboard-app-vote | grep -x NRestarts";
    site.check("h1", "systemctl kill --signal=KILL callboard-app-vote", "");
    site.until("h1", &format!("{restarts}=1"));
    until_vote_counts(&mut site);

    // This replaces the file, which ends the mounts on it.
    site.check("h1", "sed -i '$a 10.0.0.9 other' /etc/hosts", "");
    site.until("h1", &format!("{restarts}=2"));
    until_vote_counts(&mut site);

    the_unit_of_the_page_starts(&mut site, own_unit);
    a_low_port_can_be_bound(&mut site);
}

fn the_unit_of_the_page_starts(site: &mut Site, section: &str) {
    let unit = section.split("```").nth(1).unwrap();
    let unit = unit.strip_prefix("ini\n").unwrap();
    let install = format!(
        r"mkdir /srv/shop; printf '#!/bin/sh\ngetent hosts redis; exec sleep 600\n' >/srv/shop/server
        chmod +x /srv/shop/server; echo '{unit}' >/etc/systemd/system/shop.service
        systemctl daemon-reload; systemctl start shop"
    );
    site.check("h1", &install, "");
    site.until(
        "h1",
        "journalctl -u shop -o cat | grep -x '127[.0-9]* *redis'",
    );
}

fn a_low_port_can_be_bound(site: &mut Site) {
    site.apply(
        "[services.low]
        hosts = ['h1']
        command = ['sh', '-c', 'while sleep 1; do redis-cli -h cache.internal -p 80 ping; done']
        upstreams = ['redis=cache.internal:80']",
    );
    site.sync("h1", "Started low");
    site.until(
        "h1",
        "journalctl -u callboard-app-low -o cat | grep -x PONG",
    );
}
