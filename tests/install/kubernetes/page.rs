//! The blocks of the page, and its steps that every test takes.

use std::net::{IpAddr, SocketAddr};
use std::process::Command;

use callboard_tests::binaries;
use callboard_tests::process::succeed;

use super::cluster::{Cluster, LIMIT};
use crate::shell::commands;

pub(super) const PAGE: &str = include_str!("../../../control/docs/kubernetes.md");
/// The release whose chart and fragment must keep working.
pub(super) const RELEASED: &str = callboard_tests::stored::LAST.commit;
/// The path that lists the tokens of pods.
pub(super) const LOGINS: &str = "acl/tokens?authmethod=kubernetes";
pub(super) const UPGRADE: &str =
    "helm -n callboard upgrade callboard control/packaging/chart --reset-then-reuse-values";
pub(super) const ROLLED_OUT: &str =
    "kubectl -n callboard rollout status statefulset/callboard-server";

/// The first block in this language that contains `words`.
pub(super) fn block<'a>(page: &'a str, language: &str, words: &str) -> &'a str {
    let fence = format!("```{language}\n");
    let mut blocks = page.split(&fence).skip(1);
    let found =
        blocks.find_map(|rest| rest.split("```").next().filter(|text| text.contains(words)));
    found.expect("the page has it")
}

/// A manifest of a page, with the application of the tests.
pub(super) fn manifest(page: &str, kind: &str) -> String {
    block(page, "yaml", &format!("kind: {kind}")).replace("registry.example/", "localhost/")
}

/// Runs git in the workspace.
pub(super) fn git(arguments: &[&str]) -> String {
    succeed(
        Command::new("git")
            .current_dir(binaries::workspace())
            .args(arguments),
    )
}

impl Cluster {
    /// Runs the first commands of the page that contain `words`, after `before`. The output must have
    /// the lines that the page shows.
    #[track_caller]
    pub(super) fn follow_after(&self, before: &str, words: &str) -> String {
        let found = commands(PAGE).into_iter().find(|text| text.contains(words));
        let found = found.expect("the page has it");
        let output = self.run(&format!(
            "{before}\n{}",
            found.replace("== default", "== shop")
        ));

        let (_, rest) = PAGE.split_once(&format!("{found}```\n")).unwrap();
        let shown = rest.strip_prefix("\n```text\n").unwrap_or_default();
        for part in shown.split("```").next().unwrap().split(['\n', '…']) {
            assert!(output.contains(part.trim()), "{part}: {output}");
        }
        output
    }

    #[track_caller]
    pub(super) fn follow(&self, words: &str) -> String {
        self.follow_after("", words)
    }

    /// Step 2 of the page, with this chart and further arguments of Helm.
    pub(super) fn install(&self, chart: &str, arguments: &str) {
        self.follow("callboard init -kubernetes");
        self.run("kubectl label namespace callboard pod-security.kubernetes.io/enforce=restricted");
        let install = block(PAGE, "sh", "helm -n callboard install").trim_end();
        let install = install.replace("control/packaging/chart", chart);
        self.run(&format!(
            "{install} --set requireSeparateNodes=false {arguments}"
        ));

        let mut forward = self.shell("kubectl -n callboard port-forward service/callboard 8501");
        self.follow("sh finish.sh");
        assert!(forward.0.is_alive(), "{}", forward.0.stderr());
        let api = SocketAddr::new(self.service_address("callboard"), 8501);
        self.write("api", &format!("https://{api}"));

        // kube-proxy leads that address to the pods only a moment after they are ready.
        let ask = r#"curl -gsSk -m 5 -o /dev/null -w '%{http_code}' "$(cat api)/v1/status/leader""#;
        self.until(ask, "200");
    }

    pub(super) fn service_address(&self, name: &str) -> IpAddr {
        let get =
            format!("kubectl -n callboard get service {name} -o jsonpath={{.spec.clusterIP}}");
        self.run(&get).parse().unwrap()
    }

    /// Steps 3 and 4 of the page.
    pub(super) fn deploy_web(&self) {
        self.follow("callboard acl auth-method create");
        self.write("web.yaml", &manifest(PAGE, "Deployment"));
        self.follow("kubectl apply -f web.yaml");
    }

    /// Runs the Job of the page, which calls `web`.
    pub(super) fn run_job(&self) {
        self.write("report.yaml", &manifest(PAGE, "Job"));
        self.follow("kubectl apply -f report.yaml");
        assert!(
            self.run("kubectl logs job/report -c report")
                .contains("healthy")
        );
    }

    /// Sends short and long requests while `change` runs. The command `call` gets the seconds that a
    /// request takes appended, and must print `expected`.
    pub(super) fn loses_no_call(
        &self,
        call: &str,
        expected: &str,
        what: &str,
        change: impl FnOnce(),
    ) {
        self.run("rm -f stop calls");
        let callers = ["0.1", "0.1", "3"].map(|seconds| {
            self.shell(&format!(
                "until [ -e stop ]; do {call}{seconds} | grep -x {expected} >>calls; done"
            ))
        });
        change();

        self.write("stop", "");
        for mut caller in callers {
            assert!(
                caller.0.wait(LIMIT).success(),
                "{what}: {}",
                caller.0.stderr()
            );
        }
        println!(
            "figure: {what}: {} calls, none failed",
            self.run("wc -l <calls")
        );
    }

    /// Waits until a list of the API has this many rows.
    #[track_caller]
    pub(super) fn until_count(&self, path: &str, count: usize) {
        self.until_response(path, "length", &count.to_string());
    }

    /// Waits until a filter of `jq` gives this for a response of the API.
    #[track_caller]
    pub(super) fn until_response(&self, path: &str, filter: &str, expected: &str) {
        let token = r#"-H "X-Consul-Token: $(cat cluster/management.token)""#;
        let get = format!(r#"curl -gfsSk -m 5 {token} "$(cat api)/v1/{path}" | jq -r '{filter}'"#);
        self.until(&get, expected);
    }
}
