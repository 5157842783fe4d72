//! Follows the page about a secure cluster. Then tries what the page only states.

use std::fs;

use callboard_tests::{binaries, needs};

use crate::site::{OWN, Site};

const PAGE: &str = "control/docs/secure-cluster.md";
/// The other hosts: the directory that the reader copies to each, and its address.
const HOSTS: [(&str, &str); 8] = [
    ("cluster/s1", "10.0.0.1"),
    ("cluster/s2", "10.0.0.2"),
    ("cluster/s3", "10.0.0.3"),
    ("cluster/web1", "10.0.0.11"),
    ("cluster/users1", "10.0.0.12"),
    ("cluster/prometheus", "10.0.0.20"),
    ("cluster-dc2/t1", "10.1.0.1"),
    ("cluster-dc2/web2", "10.1.0.11"),
];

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
    let (primary, secondary) = page.split_once("## Add a datacenter").unwrap();
    let mut site = Site::new(&HOSTS);
    site.follow(primary);
    site.check(
        OWN,
        "sh finish.sh; find . -type f -perm /077 | wc -l; stat -c %a .",
        "The cluster is ready\n0\n700",
    );
    site.check("web1", "ls /var/cache/callboard-sidecar/*", "");
    site.refused("web1", "sh web1/install.sh", "has the data of a cluster");
    hosts_have_only_the_rights_that_they_need(&mut site);
    site.check(OWN, "mv web1 ..", "");
    site.refused(
        OWN,
        "callboard init -client web1=10.0.0.13",
        "has a node web1 at 10.0.0.11",
    );
    site.follow(secondary);
    a_host_joins_the_secondary_after_a_key_rotation(&mut site);
    a_later_server_of_the_secondary_knows_the_primary(&mut site);
    site.follow(
        &fs::read_to_string(binaries::workspace().join("control/docs/manage-datacenters.md"))
            .unwrap(),
    );
}

fn hosts_have_only_the_rights_that_they_need(site: &mut Site) {
    site.refused(
        OWN,
        "grep -rf management.token web1 users1 prometheus",
        "exit code 1",
    );
    site.refused("web1", "callboard kv put a b", "Permission denied");
    site.refused(
        "web1",
        "curl -fsS http://10.0.0.12:21000/hello.txt",
        "curl: ",
    );
    for token in ["web1/sidecar.token", "prometheus/callboard.token"] {
        site.refused(
            OWN,
            &format!("callboard kv get -token-file {token} a"),
            "Permission denied",
        );
        site.refused(
            OWN,
            &format!("callboard services register -token-file {token} -name users"),
            "Permission denied",
        );
    }
    site.check(OWN, "callboard intention delete -yes web users", "");
    site.until_shown(
        "web1",
        "curl -si http://127.0.0.1:9101/hello.txt",
        "HTTP/1.1 403 …",
    );
}

fn a_host_joins_the_secondary_after_a_key_rotation(site: &mut Site) {
    let rotate = r#"key=$(callboard keygen); callboard keyring -install "$key"; callboard keyring -use "$key"
        callboard keyring -remove "$(awk -F'"' '/^encrypt/ {print $2}' t1/callboard.hcl)""#;
    site.check(OWN, rotate, "");
    site.check(
        OWN,
        "callboard init -client web2=10.1.0.11 -service web=8080 -upstream web=9101 -allow",
        "Created the intention web => web (allow)",
    );
    site.check(OWN, "callboard init -prometheus", "");
    site.check(
        "web2",
        "mkdir www; echo dc2 >www/name; python3 -m http.server -b 127.0.0.1 -d www 8080 &>log &",
        "",
    );
    site.check(
        "web2",
        "sh web2/install.sh; systemctl enable --now callboard callboard-sidecar",
        "",
    );
    site.until_shown(OWN, "curl -s http://10.1.0.11:9102/ready", "ready");
    site.until_shown("web2", "curl -s http://127.0.0.1:9101/name", "dc2");
    site.until_shown(
        "web2",
        "dig @127.0.0.1 -p 8600 +short users.service.dc1.consul",
        "10.0.0.12",
    );
    let targets = "curl -s --cacert prometheus/callboard-ca.pem --oauth2-bearer $(cat prometheus/callboard.token) \
        https://10.1.0.1:8501/v1/prometheus/agents";
    site.until_shown(
        OWN,
        targets,
        r#"[{"targets":["10.1.0.11:8501"],"labels":{"node":"web2"}}]"#,
    );
    site.until_shown(OWN, "callboard doctor", "");
}

fn a_later_server_of_the_secondary_knows_the_primary(site: &mut Site) {
    let compare = "links() { grep -E 'primary_datacenter|_wan|replication' $1/callboard.hcl; }
        callboard init -server t2=10.1.0.2; callboard validate t2
        diff <(links t1) <(links t2); links t2 | wc -l";
    site.check(OWN, compare, "Configuration is valid!\n4");
    site.check(OWN, "callboard init -remove -yes -host t2", "Removed t2 …");
}
