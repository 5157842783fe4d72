//! Follows the page about adding and removing hosts. Then tries what the page only states.

#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

use callboard_tests::needs;

use crate::pages::page::read;
use crate::site::{OWN, Site};

const PAGE: &str = "control/docs/change-hosts.md";
const HOSTS: [(&str, &str); 5] = [
    ("h1", "10.0.0.1"),
    ("h2", "10.0.0.2"),
    ("h3", "10.0.0.3"),
    ("h4", "10.0.0.4"),
    ("h5", "10.0.0.5"),
];
const VOTERS: &str =
    "callboard operator raft list-peers | awk '/ true / {print $1}' | sort | xargs";

#[test]
#[ignore = "needs root for namespaces: cargo verify"]
fn a_host_joins_with_one_pasted_command_and_leaves_nothing_behind() {
    let mut site = cluster();
    let page = read(PAGE).unwrap();
    let (addition, rest) = page.split_once("## Remove a host").unwrap();
    let (removal, _) = rest.split_once("## Add a server").unwrap();

    site.follow(addition);
    let by_deployer = "callboard site invite -token-file deploy/deploy.token h4";
    site.refused(OWN, by_deployer, "Permission denied");
    let replaced = site.invite("h4", "management.token");
    let join = site.invite("h4", "management.token");
    site.refused("h4", &replaced, "works once");
    site.refused("h5", &join, "which is not this host");
    site.check("h4", &join, "h4 has joined dc1\nStarted files");
    site.refused("h4", &join, "has the data of a cluster");

    let behind = "warning host h1 differs from the site: it lacks files…";
    site.until_shown(OWN, "callboard status -o wide || true", behind);
    site.sync("h1", "Started files");
    site.sync("h4", "Kept files");
    let lookup = "dig @127.0.0.1 -p 8600 +short files.service.consul | sort | xargs";
    site.until_shown("h4", lookup, "10.0.0.1 10.0.0.4");
    site.check(OWN, "callboard init -prometheus", "");
    let scrape =
        "curl -fsS --cacert prometheus/callboard-ca.pem https://10.0.0.4:8501/v1/status/leader";
    site.check(OWN, scrape, "");
    let early = "callboard init -remove -yes -host h4";
    site.refused(OWN, early, "files still runs on h4");

    site.follow(removal);
    site.refused("h4", "ls /etc/callboard/services/files.token", "No such");
    let tokens = "callboard acl token list | grep -c 'of h4.dc1' || true";
    site.check(OWN, tokens, "0");
    site.until_shown(OWN, "callboard catalog nodes | grep -c h4 || true", "0");
    site.check(OWN, "callboard init -renew; callboard doctor", "");
}

#[test]
#[ignore = "needs root for namespaces: cargo verify"]
fn init_adds_removes_and_replaces_servers() {
    let mut site = cluster();
    let page = read(PAGE).unwrap();
    let (_, rest) = page.split_once("## Add a server").unwrap();
    let (servers, _) = rest.split_once("## Restart and reboot").unwrap();

    // This is the only file that earlier releases wrote differently.
    let released = "sed -i '/^export/!d; s/$callboard_dir/$PWD/' env.sh";
    site.check(OWN, released, "");
    site.check(OWN, "callboard init -prometheus", "");
    site.follow(servers);
    site.until_shown(OWN, VOTERS, "h1 h3 h5");
    site.check(
        OWN,
        "ls | grep -c cluster || true; echo $CALLBOARD_HTTP_ADDR",
        "0\nhttps://10.0.0.1:8501,https://10.0.0.3:8501,https://10.0.0.5:8501",
    );
    let scraped = "grep -o '10.0.0.[0-9]' prometheus/prometheus.yml | sort -u | xargs";
    site.check(OWN, scraped, "10.0.0.1 10.0.0.3 10.0.0.5");
    let of_deployer = "grep -o '10.0.0.[0-9]' deploy/env.sh | xargs";
    site.check(OWN, of_deployer, "10.0.0.1 10.0.0.3 10.0.0.5");
    let lookup = "dig @127.0.0.1 -p 8600 +short h1.node.consul";
    site.until_shown("h5", lookup, "10.0.0.1");

    // A lost server is replaced by one with its name and address.
    let lose = "systemctl kill --signal=KILL callboard; systemctl stop callboard";
    site.check("h3", &format!("{lose}; rm -r /var/lib/callboard"), "");
    site.until_shown(OWN, "callboard members", "h3 … failed …");
    site.until_shown(OWN, VOTERS, "h1 h3 h5");
    site.refused(OWN, "callboard init -remove -yes -host h1", "no majority");
    site.refused(OWN, "callboard init -remove -host h3", "-yes");
    let replace = "callboard init -remove -yes -host h3; callboard init -server h3=10.0.0.3";
    site.check(OWN, replace, "");
    site.install("h3", "h3");
    site.until_shown(OWN, VOTERS, "h1 h3 h5");

    let named = "callboard init -renew -additional-dnsname lb.example";
    site.check(OWN, named, "Renewed h5 …");
    // A node refuses a renewal that loses a name.
    site.check(OWN, "callboard init -renew", "Renewed h5 …");
    site.until_shown(OWN, "callboard members -tls-server-name lb.example", "h5 …");
}

/// Three running servers, and a shell in their directory.
fn cluster() -> Site {
    for program in ["bash", "dig", "hostname", "python3", "useradd"] {
        needs::program(program);
    }
    let mut site = Site::new(&HOSTS);
    for (name, _) in HOSTS {
        site.host(name);
    }

    site.start_cluster(&["h1", "h2", "h3"]);
    site.check(OWN, "cd cluster; . ./env.sh", "");
    site
}
