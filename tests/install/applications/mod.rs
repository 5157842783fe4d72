//! Follows the page about applications on the hosts of `init`, with gunicorn and its default
//! settings. Then tries what the reference states.

#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod acme;
mod as_they_are;
mod database;
mod fixed_names;

use callboard_tests::{binaries, needs};

use crate::pages::page::read;
use crate::site::{OWN, Site};

const PAGE: &str = "control/docs/applications.md";
const HOSTS: [(&str, &str); 2] = [("cluster/h1", "10.0.0.1"), ("cluster/h2", "10.0.0.2")];
/// Runs a script that finds `web` at `$WEB_URL`.
const AS_CALLER: &str = "callboard-sidecar exec --service test --upstream web -- sh -c";

/// A running server `h1`, and a shell in the directory of its cluster.
fn cluster() -> Site {
    let mut site = Site::new(&HOSTS);
    site.check(
        OWN,
        "callboard init -server h1=10.0.0.1; cd cluster; . ./env.sh",
        "",
    );
    site.check(
        "h1",
        "sh h1/install.sh; systemctl enable --now callboard",
        "",
    );
    site.check(OWN, "sh finish.sh", "");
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
    let (release, _) = rest.split_once(as_they_are::HEADING).unwrap();
    let call = format!("{AS_CALLER} 'curl -fsS $WEB_URL'");

    site.follow(addition);
    site.until(OWN, &format!("{call} | grep hello"));
    site.check("h1", "stat -c %a /etc/callboard/services/web.env", "600");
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
    site.check(
        OWN,
        "touch stop; wait $!; sort -u responses | xargs",
        "welcome",
    );

    // The instance of a killed unit returns under its id, at another port.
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
    let own = r#"callboard init -client h2=10.0.0.2; callboard intention create -allow test web
        printf '\xef\xbb\xbfexport SECRET="p$w \\"5%%\\" \\\\ é\r\nsecond line"\r\n' >web.env"#;
    site.check(OWN, own, "");
    site.check(
        "h2",
        "sh h2/install.sh; systemctl enable --now callboard",
        "",
    );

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
        "systemctl disable --now callboard-ports; sh h1/services.sh; nft list tables | xargs";
    site.check("h1", undo, "Kept web\ntable inet theirs");
    site.until_shown(OWN, &bypass, "hello");
    let problem = "critical web-h1 on h1 its own port accepts callers without a certificate…";
    site.until_shown(OWN, "callboard status -o wide || true", problem);

    let as_stranger = "curl -fsS 127.0.0.1:8500/v1/health/conditions";
    site.check("h2", as_stranger, "[]");
    site.check("h1", "systemctl enable --now callboard-ports", "");
    site.refused(OWN, &bypass, "Failed to connect");
}

#[test]
#[ignore = "needs root for namespaces: cargo verify"]
fn init_names_the_mistakes_in_a_service() {
    let mut site = cluster();
    let add = |flags: &str| format!("callboard init -host h1 -service {flags} -- sleep 600");
    site.check(OWN, &add("users -public 8080"), "");
    site.check(
        OWN,
        &add("shop -public 8080"),
        "warning: users has the port 8080 on h1 too…",
    );
    site.check(OWN, "printf 'A=1\\nB\\n' >bad.env", "");

    for (flags, reason) in [
        ("web -sidecar drian=5s", "--drian"),
        ("web -sidecar drain=soon", "soon"),
        ("web -upstream users,polcy=random", "polcy"),
        ("web -env 1=2", "a name has letters"),
        ("web -env-file bad.env", "bad.env, line 2"),
        ("web -user 'a b'", "of a user"),
        ("web -version 1,2", "such as 2.1.0"),
        ("web -upstream a-b -upstream a_b", "A_B_PORT"),
        (
            "web -upstream db -env U={sidecar.DB_ADR}",
            "{sidecar.DB_ADR}",
        ),
        ("web -env CALLBOARD_SIDECAR_THREADS=many", "many"),
        ("web=8500", "the port 8500 has another use"),
        ("web=80 -public 80", "the port 80 has another use"),
        ("web=80 -worker", "a worker has no port"),
    ] {
        site.refused(OWN, &add(flags), reason);
    }

    let note = "note: U gets $USERS_ADDR as text; {sidecar.USERS_ADDR} stands for its value";
    site.check(
        OWN,
        &add("front -upstream users -env 'U=a://$USERS_ADDR/'"),
        note,
    );

    let misspelt =
        "web -upstream usres -allow -env A=1 -sidecar --drain=5s -sidecar forward-signal=HUP";
    site.check(OWN, &add(misspelt), "…usres yet; did you mean users?");
    let dropped = "note: web on h1 no longer gets A\ncallboard intention delete web usres";
    site.check(OWN, &add("web -upstream users -user nobody-here"), dropped);

    site.check(OWN, "scp -r h1 h1:", "");
    site.refused("h1", "sh h1/services.sh", "nobody-here, who does not exist");
}
