//! Follows the upgrade's step from a directory of `init` to the site's file, with the units and the
//! scripts that each release has written, while their service is called.

#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

use callboard_tests::binaries;
use callboard_tests::stored::since;

use crate::pages::page::read;
use crate::site::{OWN, Site};

const PAGE: &str = "control/docs/upgrade.md";
/// The command of the stored service `web`, whose public port is 8080.
const APPLICATION: &str = r#"printf '#!/bin/sh\necho $MODE >index.html; exec python3 -m http.server $PORT\n' >/bin/app
    chmod a+rx /bin/app"#;
const PROCESS: &str = "systemctl show --property MainPID callboard-app-web";

#[test]
#[ignore = "needs root for namespaces: cargo verify"]
fn a_released_service_is_taken_over_without_a_restart() {
    let page = read(PAGE).unwrap();
    let (_, steps) = page.split_once("## Turn a directory of").unwrap();
    let (steps, _) = steps.split_once("\n## ").unwrap();

    // Later releases have the site's file.
    let with_units = since("87f10091").iter();
    for release in with_units.filter(|release| !release.is_since("bb75ac1a")) {
        let mut site = with_stored_service(release.commit);
        let calls =
            "until [ -e stop ]; do curl -sS 10.0.0.1:8080; sleep 0.05; done >responses 2>&1 &";
        site.check(OWN, calls, "");
        let process = site.host("s1").run(PROCESS).unwrap();

        // A file from a copy that lacks the service does not remove it.
        let older = "echo \"hosts.s1 = '10.0.0.1'\" >site.toml; callboard site apply";
        site.check(OWN, older, "");
        site.sync(
            "s1",
            "warning: kept web, which the site has never had here…",
        );

        site.follow(steps);
        site.sync("s1", "Kept web");
        site.check("s1", PROCESS, &process);
        site.check("s1", "cmp {s1,/etc/callboard}/services/web.token", "");
        site.check(OWN, "touch stop; wait $!; sort -u responses", "fast");
        site.check(OWN, "grep -cv fast responses || true", "0");

        site.apply("version = 2");
        site.sync("s1", "Restarted web");
        site.until_shown(OWN, "curl -sS 10.0.0.1:8080", "fast");
        site.check(OWN, "callboard services get web", "web-s1 …");
    }
}

/// The certificates of a stored directory expire. So a new cluster gets its service and its token.
fn with_stored_service(commit: &str) -> Site {
    let mut site = Site::new(&[("s1", "10.0.0.1")]);
    site.start_cluster(&["s1"]);

    let archive = binaries::workspace().join(format!("tests/fixtures/{commit}/init.tar.gz"));
    let unpack = format!(
        "mkdir stored; tar xzf '{}' -C stored; cp -r stored/cluster/s1/{{services*,*ports.sh}} cluster/s1
        . cluster/env.sh; rm -r cluster/deploy; scp -r cluster/s1 s1:
        callboard acl token create -service-identity web -secret $(cat cluster/s1/services/web.token)",
        archive.display()
    );
    site.check(OWN, &unpack, "");
    site.check(
        "s1",
        &format!("{APPLICATION}; sh s1/services.sh"),
        "Started web",
    );
    site.until_shown(OWN, "curl -sS 10.0.0.1:8080", "fast");
    site
}
