//! Follows the page about changing hosts and services. Then tries what the page only states.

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
fn init_adds_changes_and_removes_services_and_hosts() {
    let mut site = cluster();
    let page = read(PAGE).unwrap();
    let (addition, rest) = page.split_once("## Change a service").unwrap();
    let (change, _) = rest.split_once("## Add a server").unwrap();

    site.follow(addition);
    site.check("h4", "sh h4/services.sh", "Kept files");
    site.check(OWN, "scp -r h1 h4:", "");
    site.refused("h4", "sh h1/services.sh", "this host is not h1");
    for removal in ["-host h4", "-host h4 -service files"] {
        let command = format!("callboard init -remove -yes {removal}");
        site.refused(OWN, &command, "files still runs on h4");
    }
    a_command_arrives_as_it_was_typed(&mut site);

    site.follow(change);
    site.refused("h1", "ls /etc/callboard/services/files.token", "No such");
    let tokens = "callboard acl token list | grep -c 'of h[14].dc1' || true";
    site.check(OWN, tokens, "0");
    site.check(OWN, "callboard catalog nodes | grep -c h4 || true", "0");
    site.check(OWN, "callboard init -renew; callboard doctor", "");
}

#[test]
#[ignore = "needs root for namespaces: cargo verify"]
fn init_adds_removes_and_replaces_servers() {
    let mut site = cluster();
    let page = read(PAGE).unwrap();
    let (_, servers) = page.split_once("## Add a server").unwrap();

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
    install(&mut site, "h3");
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

    let create = "callboard init -server h1=10.0.0.1 -server h2=10.0.0.2 -server h3=10.0.0.3";
    site.check(OWN, &format!("{create}; cd cluster; . ./env.sh"), "");
    for name in ["h1", "h2", "h3"] {
        install(&mut site, name);
    }
    site.check(OWN, "sh finish.sh", "");
    site
}

fn install(site: &mut Site, name: &str) {
    site.check(OWN, &format!("scp -r {name} {name}:"), "");
    let start = format!("sh {name}/install.sh; systemctl enable --now callboard");
    site.check(name, &start, "");
}

/// Also: `-allow` overrules no denial, and a token that the cluster has lost is replaced.
fn a_command_arrives_as_it_was_typed(site: &mut Site) {
    let add = r#"callboard init -host h2 -service job -worker -upstream files -allow -- \
        sh -c 'curl -so /dev/null -w "%{http_code} $1\n" "$FILES_URL" >result; exec sleep 600' - '$HOME "5%"'"#;
    site.check(OWN, "callboard intention create -deny job files", "");
    site.check(OWN, add, "Kept the intention job => files (deny)");

    let lose = "cp h2/services/job.token lost
        id=$(callboard acl token read -self -token-file lost -format json | jq -r .AccessorID)
        callboard acl token delete -yes -accessor-id $id";
    needs::program("jq");
    site.check(OWN, lose, "");
    site.check(OWN, &format!("{add}; scp -r h2 h2:"), "Updated job on h2…");
    site.refused(OWN, "cmp lost h2/services/job.token", "differ");

    site.check("h2", "sh h2/services.sh", "Started job");
    let result = "curl -sS file:///var/lib/callboard-app-job/result";
    site.until_shown("h2", result, r#"403 $HOME "5%""#);
}
