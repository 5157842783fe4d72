//! Follows the optional steps of the page about a secure cluster: Prometheus, and a second
//! datacenter. `shop` follows its tutorial.

use std::fs;

use callboard_tests::{binaries, needs};

use crate::site::{OWN, Site};

const PAGE: &str = "control/docs/secure-cluster.md";
/// The other hosts: the directory that the reader copies to each, and its address.
const HOSTS: [(&str, &str); 6] = [
    ("h1", "10.0.0.1"),
    ("h2", "10.0.0.2"),
    ("h3", "10.0.0.3"),
    ("cluster/prometheus", "10.0.0.20"),
    ("cluster-dc2/t1", "10.1.0.1"),
    ("web2", "10.1.0.11"),
];
const USERS: &str = "hosts.h1 = '10.0.0.1'
    [services.users]
    hosts = ['h1']
    command = 'python3 -m http.server {port}'
    port = 'auto'";

#[test]
#[ignore = "needs Prometheus, and root for namespaces: cargo verify"]
fn the_page_leads_from_init_to_a_whole_installation() {
    for program in [
        "bash",
        "curl",
        "dig",
        "prometheus",
        "promtool",
        "python3",
        "useradd",
    ] {
        needs::program(program);
    }
    let page = fs::read_to_string(binaries::workspace().join(PAGE)).unwrap();
    let (_, optional) = page.split_once("## Add Prometheus").unwrap();
    let (prometheus, secondary) = optional.split_once("## Add a datacenter").unwrap();
    let mut site = Site::new(&HOSTS);
    site.start_cluster(&["h1", "h2", "h3"]);
    site.apply(USERS);
    site.sync("h1", "Started users");

    site.follow(prometheus);
    site.check(
        OWN,
        "sh finish.sh; find . -type f -perm /077 | wc -l; stat -c %a .",
        "The cluster is ready\n0\n700",
    );
    site.refused("h1", "sh h1/install.sh", "has the data of a cluster");
    hosts_have_only_the_rights_that_they_need(&mut site);

    site.follow(secondary);
    a_host_joins_the_secondary_after_a_key_rotation(&mut site);
    a_later_server_of_the_secondary_knows_the_primary(&mut site);
    site.follow(
        &fs::read_to_string(binaries::workspace().join("control/docs/datacenters.md")).unwrap(),
    );
}

fn hosts_have_only_the_rights_that_they_need(site: &mut Site) {
    let copies = "grep -rf management.token deploy prometheus /homes/h[123]";
    site.refused(OWN, copies, "exit code 1");
    site.refused("h1", "callboard kv put a b", "Permission denied");

    for token in ["deploy/deploy.token", "prometheus/callboard.token"] {
        for command in [
            "kv get a",
            "acl token list",
            "keyring -list",
            "snapshot save a",
        ] {
            let command = format!("CALLBOARD_HTTP_TOKEN_FILE={token} callboard {command}");
            site.refused(OWN, &command, "Permission denied");
        }
    }
}

fn a_host_joins_the_secondary_after_a_key_rotation(site: &mut Site) {
    let rotate = r#"key=$(callboard keygen); callboard keyring -install "$key"; callboard keyring -use "$key"
        callboard keyring -remove "$(awk -F'"' '/^encrypt/ {print $2}' t1/callboard.hcl)""#;
    site.check(OWN, rotate, "");
    site.apply(
        "hosts = { t1 = '10.1.0.1', web2 = '10.1.0.11' }
        [services.web]
        hosts = ['t1', 'web2']
        command = 'python3 -m http.server {port}'
        port = 'auto'
        upstreams = ['web=9101']",
    );
    let join = site.invite("web2", "management.token");
    site.check("web2", &join, "web2 has joined dc2\nStarted web");
    site.sync("t1", "Started web");

    site.until_shown("web2", "curl -fsS http://127.0.0.1:9101/", "");
    site.until_shown(
        "web2",
        "dig @127.0.0.1 -p 8600 +short users.service.dc1.consul",
        "10.0.0.1",
    );
    site.check(OWN, "callboard init -prometheus", "");
    let targets = "curl -s --cacert prometheus/callboard-ca.pem --oauth2-bearer $(cat prometheus/callboard.token) \
        https://10.1.0.1:8501/v1/prometheus/agents";
    site.until_shown(
        OWN,
        targets,
        r#"[{"targets":["10.1.0.11:8501"],"labels":{"node":"web2"}}]"#,
    );
    site.until_shown(OWN, "callboard doctor", "");

    site.check("web2", "systemctl stop callboard-app-web", "");
    let absent = "warning web on web2 should run, and is not registered…";
    site.until_shown(OWN, "callboard status -o wide || true", absent);
}

fn a_later_server_of_the_secondary_knows_the_primary(site: &mut Site) {
    let compare = "links() { grep -E 'primary_datacenter|_wan|replication' $1/callboard.hcl; }
        callboard init -server t2=10.1.0.2; callboard validate t2
        diff <(links t1) <(links t2); links t2 | wc -l";
    site.check(OWN, compare, "Configuration is valid!\n4");
    site.check(OWN, "callboard init -remove -yes -host t2", "Removed t2 …");
}
