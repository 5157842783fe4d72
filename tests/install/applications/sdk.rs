//! A program with the SDK as a service of the site.

use callboard_tests::{binaries, needs};

use super::cluster;
use crate::site::OWN;

#[test]
#[ignore = "needs root for namespaces: cargo verify"]
fn a_program_with_the_sdk_gets_its_token_and_its_unit_without_a_sidecar() {
    needs::program("curl");
    let mut site = cluster();
    let program = binaries::example("axum_server");
    let install = format!("install -m 755 '{}' /srv/greeter", program.display());
    site.check("h1", &install, "");

    site.apply(
        "hosts.h1 = '10.0.0.1'
        [services.greeter]
        hosts = ['h1']
        command = '/srv/greeter'
        sdk = true
        port = 'auto'
        version = 1",
    );
    site.sync("h1", "Started greeter");
    site.refused("h1", "pgrep -f 'callboard-sideca[r]'", "exit code 1");
    site.check(OWN, "callboard services get greeter", "greeter-h1 …");
    site.until_shown(OWN, "callboard status", "dc1: healthy …");

    site.apply("on.h1.version = 2");
    site.sync("h1", "Restarted greeter");
    let version = "callboard services get greeter -o json | grep version";
    site.check(OWN, version, r#""version": "2"…"#);
}
