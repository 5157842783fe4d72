//! What a deploy token cannot make a host do, and what a host does while its registry is away.

use super::{FILES, cluster};
use crate::site::OWN;

const SYNC: &str = "callboard site sync";

#[test]
#[ignore = "needs root for namespaces: cargo verify"]
fn a_description_leads_to_no_root_and_a_refused_service_holds_up_no_other() {
    let mut site = cluster();
    site.check(
        "h1",
        "mkdir -m 777 /srv/out; install -m 755 /bin/id /srv/id",
        "",
    );
    site.apply(
        r#"hosts.h1 = '10.0.0.1'
        [services.admin]
        hosts = ['h1']
        command = 'sleep 600'
        user = 'root'
        [services.prefix]
        hosts = ['h1']
        command = '+/srv/id'
        sdk = true
        [services.reader]
        hosts = ['h1']
        command = ['sh', '-c', 'id -u; cat /etc/callboard/*/*.hcl /etc/callboard/*.token /etc/callboard/services/*; exec sleep 600']
        [services.late]
        hosts = ['h1']
        command = 'sleep 600'
        workdir = '/srv/late\'
        secrets = ['KEY']"#,
    );

    let said = site.host("h1").run(SYNC).unwrap_err();
    for part in [
        "Started reader",
        "admin is not started: this host lets no service run as root",
        "late is not started: its workdir",
        "prefix has ended right after its start",
    ] {
        assert!(said.contains(part), "{part}: {said}");
    }
    site.refused(
        "h1",
        "journalctl -o cat | grep -E '^(uid=0|0$)'",
        "exit code 1",
    );
    let denials = "journalctl -u callboard-app-reader -o cat | grep -c 'cat: '";
    site.until_shown("h1", denials, "3");
    site.refused(
        OWN,
        "callboard acl token list | grep 'admin of'",
        "exit code 1",
    );

    site.check("h1", r"mkdir -m 755 '/srv/late\'", "");
    site.refused("h1", SYNC, "its secret KEY is not in");
    site.check("h1", "echo KEY=1 >/etc/callboard/services/late.env", "");
    site.refused("h1", SYNC, "Started late");
    let user = "systemctl show --property DynamicUser callboard-app-late";
    site.check("h1", user, "DynamicUser=yes");
}

#[test]
#[ignore = "needs root for namespaces: cargo verify"]
fn a_host_reboots_without_its_registry_and_follows_no_older_snapshot() {
    let mut site = cluster();
    site.check(
        "h1",
        "mkdir -m 755 /srv/web; echo hello >/srv/web/index.html",
        "",
    );
    site.apply(FILES);
    site.apply(
        "[services.front]
        hosts = ['h1']
        command = 'sleep 600'
        upstreams = ['web=9101']",
    );
    site.sync("h1", "Started front\nStarted web");
    site.until_shown("h1", "curl -fsS 127.0.0.1:9101", "hello");
    site.check(OWN, "callboard snapshot save older.snap", "");
    site.apply("env.MODE = 'later'");
    site.sync("h1", "Restarted front\nKept web");

    site.until_shown("h1", "curl -fsS 127.0.0.1:9101", "hello");
    site.check("h1", "systemctl disable --now callboard", "");
    site.check("h1", "sudo reboot", "");
    site.refused("h1", SYNC, "nothing was changed");
    site.until_shown("h1", "curl -fsS 127.0.0.1:9101", "hello");

    // The registry returns without its data.
    site.check(
        "h1",
        "rm -r /var/lib/callboard/*; systemctl start callboard",
        "",
    );
    site.until(OWN, "callboard kv put ready yes");
    site.refused("h1", SYNC, "ACL not found");
    site.check(OWN, "callboard snapshot restore -yes older.snap", "");
    site.refused("h1", SYNC, "the site comes from a snapshot");
    let restored = "warning site it comes from a snapshot…";
    site.until_shown(OWN, "callboard status -o wide || true", restored);

    site.check(OWN, "callboard site apply -seen 2", "Applied revision 3");
    // A sidecar whose token the empty registry has refused starts again.
    site.until_shown("h1", SYNC, "h1 has revision 3");
    site.until_shown("h1", "curl -fsS 127.0.0.1:9101", "hello");
}
