//! Follows the page about a plain cluster on four hosts.

use callboard_tests::needs;

use crate::pages::page::read;
use crate::site::Site;

const PAGE: &str = "control/docs/plain-cluster.md";
const HOSTS: [(&str, &str); 4] = [
    ("h1", "10.0.0.1"),
    ("h2", "10.0.0.2"),
    ("h3", "10.0.0.3"),
    ("h4", "10.0.0.4"),
];

#[test]
#[ignore = "needs root for namespaces: cargo verify"]
fn a_plain_cluster_forms_and_outlasts_the_restart_of_a_server() {
    for program in ["bash", "dig", "hostname"] {
        needs::program(program);
    }

    let mut site = Site::new(&HOSTS);
    site.share_gossip_key(&HOSTS.map(|(name, _)| name));
    site.follow(&read(PAGE).expect("the page exists"));

    site.check("h4", "callboard kv put after restart", "Success!…");
    site.until_shown("h1", "callboard kv get -stale after", "restart");
}
