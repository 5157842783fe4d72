//! Follows the page about deploying with the site's file, with gunicorn and its default
//! settings. Then tries what the reference states.

#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod acme;
mod as_they_are;
mod database;
mod fixed_names;
mod rights;
mod sdk;

use callboard_tests::{binaries, needs};

use crate::pages::page::read;
use crate::site::{OWN, Site};

const PAGE: &str = "control/docs/applications.md";
const HOSTS: [(&str, &str); 2] = [("h1", "10.0.0.1"), ("h2", "10.0.0.2")];
/// Runs a script that finds `web` at `$WEB_URL`.
const AS_CALLER: &str = "callboard-sidecar exec --service test --upstream web -- sh -c";

/// A site whose service `web` serves the files in `/srv/web`.
const FILES: &str = "hosts.h1 = '10.0.0.1'
    [services.web]
    hosts = ['h1']
    command = 'python3 -m http.server {port}'
    workdir = '/srv/web'
    port = 'auto'";

/// A running server `h1`, and a shell with the management token.
fn cluster() -> Site {
    let mut site = Site::new(&HOSTS);
    site.start_cluster(&["h1"]);
    site.check(OWN, ". cluster/env.sh", "");
    site
}

fn source(name: &str) -> String {
    let folder = binaries::workspace().join("tests/install/applications");
    folder.join(name).display().to_string()
}

#[test]
#[ignore = "needs gunicorn, nftables, and root for namespaces: cargo verify"]
fn gunicorn_gets_its_user_its_variables_and_a_release_behind_closed_ports() {
    needs::program("gunicorn3");
    needs::program("nft");
    let mut site = cluster();
    prepare(&mut site);
    let page = read(PAGE).unwrap();
    let (addition, rest) = page.split_once("## Change a variable").unwrap();
    let (change, rest) = rest.split_once("## Release a version").unwrap();
    let (release, undo) = rest.split_once("## Undo a change").unwrap();
    let call = format!("{AS_CALLER} 'curl -fsS $WEB_URL'");

    site.follow(addition);
    site.until(OWN, &format!("{call} | grep hello"));
    site.check("h1", "stat -c %a /etc/callboard/site/web.env", "600");
    only_the_mesh_reaches_the_application(&mut site);

    site.check(OWN, "callboard services maintenance web-h1", "");
    site.follow(change);
    site.until_shown(OWN, "callboard services list", "web … 1 0 0 1");
    site.check(OWN, "callboard services maintenance web-h1 -disable", "");
    site.check(OWN, &call, "welcome");

    let calls = "until [ -e stop ]; do curl -sS $WEB_URL $WEB_URL $WEB_URL; sleep 0.1; done";
    site.check(
        OWN,
        &format!("{AS_CALLER} '{calls} >responses 2>&1' 2>log &"),
        "",
    );
    site.follow(release);
    a_token_is_rotated(&mut site);
    site.check(
        OWN,
        "touch stop; wait $!; sort -u responses | xargs",
        "welcome",
    );

    a_broken_change_stops_at_the_first_host(&mut site);
    site.follow(undo);

    // The instance of a killed unit returns under its id.
    let kill = "systemctl kill --signal=KILL callboard-app-web";
    site.check("h2", kill, "");
    site.until(
        "h2",
        "systemctl show callboard-app-web | grep -x NRestarts=1",
    );
    site.until("h2", "systemctl is-active callboard-app-web");
    site.until_shown(OWN, "callboard services list", "web passing 2 0 0 0");
}

/// Gives the hosts what the page requires. `h1` has a firewall and a program of its own.
fn prepare(site: &mut Site) {
    let own = r#"callboard init -client h2=10.0.0.2 cluster; callboard intention create -allow test web
        printf '\xef\xbb\xbfexport SECRET="p$w \\"5%%\\" \\\\ é\r\nsecond line"\r\n' >web.env
        . cluster/deploy/env.sh"#;
    site.check(OWN, own, "");
    site.install("h2", "cluster/h2");
    site.check(OWN, "scp web.env h1:; scp web.env h2:", "");

    let files = format!(
        "useradd deploy; mkdir -p /srv/deploy/web-{{1,2}}/uploads
        tee /srv/deploy/web-{{1,2}}/app.py <'{}'; chown -R deploy /srv/deploy; chmod 700 /srv/deploy",
        source("app.py")
    );
    for host in ["h1", "h2"] {
        site.check(host, &files, "");
    }

    site.check(
        "h1",
        "nft add table inet theirs; python3 -m http.server 61616 &>log &",
        "",
    );
    site.until_shown(OWN, "curl -fsS 10.0.0.1:61616", "");
}

fn only_the_mesh_reaches_the_application(site: &mut Site) {
    let listening = "ss -Hltnp | awk '/gunicorn/ { print $4 }'";
    let listening = site.host("h1").run(listening).unwrap();
    let port = listening.trim().strip_prefix("0.0.0.0:").unwrap();
    let bypass = format!("curl -sS 10.0.0.1:{port}");
    site.refused(OWN, &bypass, "Failed to connect");
    site.until_shown(OWN, "curl -fsS 10.0.0.1:61616", "");
    site.until_shown(OWN, "callboard status", "dc1: healthy …");

    let undo =
        "systemctl disable --now callboard-ports; callboard site sync; nft list tables | xargs";
    site.check("h1", undo, "Kept web\ntable inet theirs");
    site.until_shown(OWN, &bypass, "hello");
    let problem = "critical web-h1 on h1 its own port accepts callers without a certificate…";
    site.until_shown(OWN, "callboard status -o wide || true", problem);

    let as_stranger = "curl -fsS 127.0.0.1:8500/v1/health/conditions";
    site.check("h2", as_stranger, "[]");
    site.check("h1", "systemctl enable --now callboard-ports", "");
    site.refused(OWN, &bypass, "Failed to connect");
}

/// The old secret is valid until the restart, and never after it.
fn a_token_is_rotated(site: &mut Site) {
    let page = read("control/docs/rotate.md").unwrap();
    let (of_site, _) = page.split_once("that you run by hand").unwrap();
    site.check("h1", "cp /etc/callboard/services/web.token old.token", "");
    site.follow(of_site);

    let read_old = "callboard acl token read -self -token-file old.token";
    site.refused("h1", read_old, "ACL not found");
    site.check("h1", "cp old.token /etc/callboard/services/web.token", "");
    site.sync("h1", "Restarted web");
    site.refused("h1", read_old, "ACL not found");
}

fn a_broken_change_stops_at_the_first_host(site: &mut Site) {
    const SYNC: &str = "callboard site sync";
    let edit = |from, to| format!("sed -i 's/{from}/{to}/' site.toml; callboard site apply");

    site.check(OWN, &edit("gunicorn app", "gunicorn typo"), "");
    site.refused("h2", SYNC, "web has ended right after its start");
    site.refused(
        "h1",
        SYNC,
        "web stays as it is: its change has failed on h2",
    );

    site.check(OWN, &edit("gunicorn typo", "gunicorn app"), "");
    site.sync("h1", "Kept web");
    site.sync("h2", "…tarted web");
}
