//! Both programs under systemd: starts that take long, reloads, a replacement, and the journal.

use callboard_tests::member::GOSSIP_KEY;
use callboard_tests::{binaries, needs};

use crate::site::{OWN, Site};

/// Installs both units. The address of the node does not exist yet.
fn install() -> Site {
    needs::program("gunicorn3");
    let mut site = Site::new(&[]);
    let files = format!(
        r#"cp '{}'/{{control,sidecar}}/systemd/*.service /etc/systemd/system
        getent passwd callboard || useradd --system --user-group callboard
        mkdir -p /etc/callboard/control
        echo '{{"server": true, "bootstrap": true, "data_dir": "/var/lib/callboard", "bind_addr": "10.0.0.7",
          "encrypt": "{GOSSIP_KEY}"}}' >/etc/callboard/control/node.json
        echo 'upstreams = ["web=9101"]' >/etc/callboard/sidecar.toml
        shown() {{ systemctl show --value --property "$2" "$1"; }}"#,
        binaries::workspace().display()
    );
    site.check(OWN, &files, "");
    site
}

const ADDRESS: &str = "ip address add 10.0.0.7/32 dev eth0";

/// gunicorn under `run`. It "migrates" until a file exists, and holds `/slow` until another does.
const WEB: &str = r#"cat >/srv/app.py <<'END'
import os, time
def until(path):
    while not os.path.exists(path):
        time.sleep(0.05)
until("/run/migrated")
def application(request, respond):
    if request["PATH_INFO"] == "/slow":
        open("/run/called", "w").close()
        until("/run/respond")
    respond("200 OK", [])
    return [b"notifies\n" if "NOTIFY_SOCKET" in os.environ else b"done\n"]
END
cat >/etc/systemd/system/web.service <<'END'
[Service]
Type=notify
TimeoutStartSec=10s
WorkingDirectory=/srv
ExecStart=callboard-sidecar run --service web --port auto --inbound 0.0.0.0:80 -- gunicorn --preload app
END"#;

#[test]
#[ignore = "needs gunicorn, and root for namespaces: cargo verify"]
fn a_start_outlasts_a_late_address_a_migration_and_an_absent_registry() {
    let mut site = install();
    site.check(OWN, WEB, "");
    site.check(OWN, "systemctl start --no-block web callboard", "");

    // This takes longer than `TimeoutStartSec`, and more starts than systemd allows by default.
    site.until(OWN, "[ $(shown callboard NRestarts) -gt 6 ]");
    site.check(OWN, "touch /run/migrated", "");
    site.until_shown(OWN, "curl -sS 127.0.0.1", "done");
    site.check(OWN, "shown web SubState", "start");

    site.check(OWN, ADDRESS, "");
    site.until(OWN, "systemctl is-active web");
}

#[test]
#[ignore = "needs gunicorn, and root for namespaces: cargo verify"]
fn a_stop_drains_after_a_replacement() {
    let mut site = install();
    let start = "touch /run/migrated; systemctl start callboard web callboard-sidecar";
    site.check(OWN, &format!("{ADDRESS}; {WEB}\n{start}"), "");
    site.until_shown(OWN, "curl -sS 127.0.0.1:9101", "done");

    let failing = "mv /etc/callboard/sidecar.toml .; kill -USR2 $(shown callboard-sidecar MainPID)";
    site.check(OWN, failing, "");
    site.until(OWN, "journalctl | grep 'did not take over'");
    site.check(OWN, "mv sidecar.toml /etc/callboard", "");

    for _ in 0..2 {
        site.check(
            OWN,
            "old=$(shown callboard-sidecar MainPID); kill -USR2 $old",
            "",
        );
        site.until(OWN, "[ ! -e /proc/$old ]");
    }

    site.check(OWN, "shown callboard-sidecar NRestarts", "0");

    site.check(OWN, "(curl -sS 127.0.0.1:9101/slow &>response &)", "");
    site.until(OWN, "[ -e /run/called ]");
    site.check(OWN, "systemctl stop --no-block callboard-sidecar", "");
    site.until(OWN, "! ss -ltn | grep :9101");
    site.check(OWN, "touch /run/respond", "");
    site.until_shown(OWN, "grep . response", "done");
}

#[test]
#[ignore = "needs gunicorn, and root for namespaces: cargo verify"]
fn a_reload_of_a_broken_file_fails_and_the_journal_has_the_levels() {
    let mut site = install();
    site.check(OWN, ADDRESS, "");

    for (unit, file) in [
        ("callboard", "control/node.json"),
        ("callboard-sidecar", "sidecar.toml"),
    ] {
        site.check(
            OWN,
            &format!("systemctl start {unit}; systemctl reload {unit}"),
            "",
        );
        let broken = format!("echo '[' >>/etc/callboard/{file}; systemctl reload {unit}");
        site.refused(OWN, &broken, "failed");

        site.check(
            OWN,
            &format!("systemctl is-active {unit}; kill -HUP $(shown {unit} MainPID)"),
            "",
        );
        let journal = format!("journalctl --output cat --identifier {unit} --priority");
        site.until(
            OWN,
            &format!("{journal} warning | grep -E '^(WARN|ERROR) '"),
        );
        site.check(OWN, &format!("{journal} info..info"), "INFO …");
    }
}
