//! The selector of the datacenter, and the state of links.

use callboard_tests::datacenter::WanServer;
use serde_json::json;

use crate::harness::{command, converse};

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn another_datacenter_is_chosen_and_its_outage_is_shown() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let settings = json!({"primary_datacenter": "dc2"});
    let [one, mut two] =
        ["dc1", "dc2"].map(|name| WanServer::alone(name, folder.path(), &settings));
    one.link(&two);
    converse(
        &mut command("datacenters.mjs", one.member.http.address),
        |words| {
            if words == ["kill"] {
                two.member.process.kill();
            }
            None
        },
    );
}
