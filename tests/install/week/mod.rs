//! A week of planned changes, by the commands of the manual, while no call or lookup may fail, and
//! no problem may be critical.
//!
//! `shop` (SDK) posts to `web` (Node), which calls `users` (Python) and `greeter` (tonic). Both
//! hosts have an instance of each service. `lone` is only on the second one.

#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod roles;

use std::time::Duration;

use callboard_tests::{binaries, needs};

use self::roles::EARLIER_RELEASE;
use crate::pages::page::read;
use crate::site::{OWN, Site};

const HOSTS: [(&str, &str); 6] = [
    ("cluster/s1", "10.0.0.1"),
    ("cluster/s2", "10.0.0.2"),
    ("cluster/s3", "10.0.0.3"),
    ("cluster/app1", "10.0.0.11"),
    ("cluster/app2", "10.0.0.12"),
    ("cluster/prometheus", "10.0.0.20"),
];
const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
const APPS: [&str; 2] = ["app1", "app2"];
const NAMES: &str = "printf '127.0.0.1 localhost\\n10.0.0.11 app1\\n10.0.0.12 app2\\n' >/etc/hosts";
const READY: &str = "curl -fsS http://127.0.0.1:8500/v1/status/ready";
/// Longer than gossip and autopilot together take to give a server up.
const REBOOT: Duration = Duration::from_secs(20);

#[test]
#[ignore = "needs Prometheus, Node.js, and root for namespaces: cargo verify long week"]
fn long_planned_changes_lose_no_call() {
    if !roles::play() {
        Week::begin("").change([REBOOT, Duration::ZERO, Duration::ZERO]);
    }
}

#[test]
#[ignore = "needs the last release: cargo verify long week"]
fn long_planned_changes_after_an_upgrade_lose_no_call() {
    if roles::play() {
        return;
    }
    let mut week = Week::begin(&format!(
        "install '{}' /usr/local/bin/callboard; touch {EARLIER_RELEASE}",
        callboard_tests::stored::LAST.control().display()
    ));
    let replace = format!(
        "ln -sf /opt/callboard /usr/local/bin; systemctl stop callboard; rm {EARLIER_RELEASE}; \
         systemctl start callboard"
    );
    for host in SERVERS.into_iter().chain(APPS) {
        week.site.check(host, &replace, "");
        week.site.until_shown(host, READY, "");
    }
    week.expect_no_failure("the upgrade");
    week.change([REBOOT; 3]);
}

struct Week {
    site: Site,
}

impl Week {
    /// Sets everything up, and starts the calls. `prepare` runs first on each host.
    fn begin(prepare: &str) -> Week {
        for program in [
            "bash",
            "curl",
            "jq",
            "node",
            "prometheus",
            "promtool",
            "python3",
            "setpriv",
            "useradd",
        ] {
            needs::program(program);
        }
        let mut week = Week {
            site: Site::new(&HOSTS),
        };
        let site = &mut week.site;
        site.check(
            OWN,
            "callboard init -server s1=10.0.0.1 -server s2=10.0.0.2 -server s3=10.0.0.3",
            "",
        );
        let install = |host| format!("{prepare}\n{NAMES}; sh {host}/install.sh");
        for host in SERVERS {
            site.check(host, &install(host), "");
        }
        let prepare_cluster = "cd cluster; . ./env.sh; sh finish.sh; callboard init -prometheus
            callboard init -client app1=10.0.0.11
            callboard init -client app2=10.0.0.12
            callboard intention create -allow web users; callboard intention create -allow users \
                               users
            for host in app1 app2; do
              callboard acl token create -service-identity users -format json | jq -r .SecretID \
                >$host/sidecar.token
            done
            for name in web greeter shop lone; do
              callboard acl token create -service-identity $name -format json | jq -r .SecretID | \
                               tee app{1,2}/$name.token
            done";
        site.check(OWN, &format!("{NAMES}; {prepare_cluster}"), "");
        let sources = binaries::workspace().join("tests/install/week");
        for host in APPS {
            site.check(host, &install(host), "");
            site.check(
                host,
                &format!(
                    "cp {host}/*.token .; sh '{0}/applications.sh' '{0}'",
                    sources.display()
                ),
                "",
            );
            site.until_shown(host, READY, "");
            site.check(
                host,
                &format!(
                    "touch /run/report; {}; systemctl start users callboard-sidecar greeter web",
                    unit("greeter")
                ),
                "",
            );
        }
        site.check(
            "app2",
            "callboard services register -token-file lone.token -name lone -port 1",
            "",
        );
        for port in ["app1:9102", "app1:9103", "app2:9102", "app2:9103"] {
            site.until_shown(
                OWN,
                &format!("curl -fsS 'http://{port}/ready?application'"),
                "",
            );
        }
        site.check(
            "prometheus",
            "prometheus --config.file prometheus/prometheus.yml --storage.tsdb.path data 2>log &",
            "",
        );
        site.check(
            "app1",
            &format!("{}; systemctl start shop", unit("shop")),
            "",
        );
        week
    }

    fn change(mut self, absences: [Duration; 3]) {
        self.follow("sidecar/docs/deploy.md");
        self.site.check(OWN, "cp management.token first.token", "");
        let rotation = read("control/docs/rotate.md").unwrap();
        let (_, by_hand) = rotation.split_once("that you run by hand").unwrap();
        self.site.follow(by_hand);
        self.expect_no_failure("rotating the secrets");
        self.reboot(absences);
        self.site.refused(
            OWN,
            "callboard kv put -token-file first.token a b",
            "ACL not found",
        );
        let intentions = read("sidecar/docs/allow-deny.md").unwrap();
        let (_, live_service) = intentions.split_once("## Turn on mutual TLS").unwrap();
        self.site.follow(live_service);
        self.expect_no_failure("turning on mutual TLS");
        self.site
            .until_shown(OWN, "curl -si http://app1:21001/", "HTTP/1.1 403 …");
        self.site
            .until_shown(OWN, "curl -fsS http://app1:21001/metrics", "well");
        self.restore();
        self.site.check(
            "app2",
            "systemctl restart greeter; cat /run/report",
            "drained",
        );
        self.expect_no_failure("restarting a gRPC server");
        self.restart_under_default_allow();
        self.site.until_shown(OWN, "callboard doctor", "");
        self.expect_no_alert();
        self.site.check(
            "app1",
            "systemctl stop shop; cat /run/report",
            "finished … calls and lookups",
        );
        self.expect_no_failure("the end");
    }

    fn follow(&mut self, path: &str) {
        self.site.follow(&read(path).unwrap());
        self.expect_no_failure(path);
    }

    fn reboot(&mut self, absences: [Duration; 3]) {
        let page = read("control/docs/change-hosts.md").unwrap();
        let (_, restarts) = page.split_once("## Restart and reboot").unwrap();
        let (server, agents) = restarts.split_once("## A client agent").unwrap();
        let (stop, start) = server.split_once("Before the next one").unwrap();
        for (host, absence) in SERVERS.into_iter().zip(absences) {
            self.site.follow(&stop.replace("s1", host));
            std::thread::sleep(absence);
            self.site.check(
                OWN,
                "callboard kv put away yes; callboard operator raft list-peers | grep -c true",
                "…\n3",
            );
            self.site.follow(&start.replace("s1", host));
        }
        self.expect_no_failure("rebooting the servers");
        let (agents, _) = agents.split_once("## A host with").unwrap();
        self.site.follow(agents);
        self.site.check(
            OWN,
            "for port in app{1,2}:910{2,3}; do curl -fsS http://$port/ready; done",
            "",
        );
        self.expect_no_failure("restarting the client agents");
    }

    fn restore(&mut self) {
        let steps = "index() { callboard kv get -detailed fence | awk '/^ModifyIndex/ {print \
                     $2}'; }
            callboard kv put fence 1; saved=$(index); callboard snapshot save week.snap
            callboard kv put fence 2; before=$(index); callboard snapshot restore -yes week.snap
            [ $(callboard kv get fence) = 1 ]; [ $(index) -gt $before ]";
        self.site.check(OWN, steps, "");
        self.site.refused(
            OWN,
            "callboard kv put -cas -modify-index $saved fence 3",
            "CAS",
        );
        self.expect_no_failure("restoring a snapshot");
    }

    fn restart_under_default_allow(&mut self) {
        for host in SERVERS {
            self.site.check(
                host,
                "sed -i s/deny/allow/ /etc/callboard/control/callboard.hcl; systemctl restart \
                 callboard",
                "",
            );
            self.site.until_shown(host, READY, "");
        }
        let first_answer = "systemctl restart callboard
            while status=$(curl -s -o /dev/null \
                            -w '%{http_code}' 'http://127.0.0.1:8500/v1/kv/away?stale'); [[ \
                            $status = [05]* ]]; do :; done
            echo $status";
        self.site.check("s1", first_answer, "200");
        self.expect_no_failure("restarting servers under default allow");
    }

    /// `ALERTS` also has those that would fire later.
    fn expect_no_alert(&mut self) {
        for (query, value) in [
            ("sum(up)", 9),
            ("sum(callboard_problems)", 0),
            (
                "sum(max_over_time(callboard_problems{severity=\"critical\"}[1d]))",
                0,
            ),
            ("count(callboard_certificate_expiry_timestamp_seconds)", 5),
            (
                "max(callboard_client_snapshot_age_seconds{service=~\"inbound:.*\"})",
                0,
            ),
            ("ALERTS or on() vector(0)", 0),
        ] {
            let command = format!("promtool query instant http://127.0.0.1:9090 '{query}'");
            self.site
                .until_shown("prometheus", &command, &format!("{{}} => {value} @[…]"));
        }
    }

    #[track_caller]
    fn expect_no_failure(&mut self, after: &str) {
        let report = self.site.host("app1").run("cat /run/report").unwrap();
        assert!(!report.contains("failed"), "after {after}:\n{report}");
    }
}

/// The command that writes the unit for a role.
fn unit(role: &str) -> String {
    let test = binaries::this_test();
    let words: Vec<_> = [test.get_program()]
        .into_iter()
        .chain(test.get_args())
        .map(|it| it.to_string_lossy())
        .collect();
    let variables = format!(
        "{}={role} CALLBOARD_CALLER={role} CALLBOARD_HTTP_TOKEN_FILE=$PWD/{role}.token",
        roles::ROLE
    );
    format!(
        "echo \"[Service]\nExecStart=env {variables} {}\" >/etc/systemd/system/{role}.service",
        words.join(" ")
    )
}
