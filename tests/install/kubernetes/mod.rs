//! Follows the page "Run on Kubernetes" with a real API server and real controllers. `kubelet` runs
//! the pods as processes.
#![allow(clippy::print_stdout, reason = "the suite prints figures")]
#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

mod api;
mod kubelet;
mod pod;

use std::fs;
use std::process::Command;
use std::sync::mpsc::{self, TryRecvError};
use std::thread;

use callboard_tests::backend::Backend;
use callboard_tests::cargo::cargo;
use callboard_tests::consul::Consul;
use callboard_tests::dns::Dns;
use callboard_tests::http::Http;
use callboard_tests::member::text;
use callboard_tests::process::succeed;
use callboard_tests::{binaries, needs, tools, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::shell::{Session, commands};
use api::{list, proxy};
use kubelet::Kubelet;
use pod::LIMIT;

const PAGE: &str = include_str!("../../../control/docs/kubernetes.md");
const ROLLED_OUT: &str = "kubectl -n callboard rollout status statefulset/callboard-server";
/// Gives the shell the cluster's DNS, and takes the place of `kubectl port-forward`, which needs a
/// kubelet.
const PREPARE: &str = r#"
mount --bind resolv.conf /etc/resolv.conf
export CALLBOARD_HTTP_ADDR=https://callboard.callboard.svc.cluster.local:8501 CALLBOARD_TLS_SERVER_NAME=server.dc1.consul
if [ -e cluster/env.sh ]; then sed -i /HTTP_ADDR/d cluster/env.sh; cd cluster; . ./env.sh; cd ..; fi
"#;

fn block(language: &str) -> &'static str {
    PAGE.split(&format!("```{language}\n"))
        .nth(1)
        .and_then(|rest| rest.split("```").next())
        .expect("the page has it")
}

struct Cluster {
    kubelet: Option<Kubelet>,
    control_plane: Option<Session>,
    directory: TempDir,
}

impl Cluster {
    fn start() -> Cluster {
        needs::root();
        if !succeed(Command::new(needs::program("ip")).arg("route"))
            .trim()
            .is_empty()
        {
            needs::missing("a network namespace of its own, as `cargo verify` makes it");
        }
        let mut cluster = Cluster {
            kubelet: None,
            control_plane: None,
            directory: tempfile::tempdir().unwrap(),
        };
        cluster.write("resolv.conf", "nameserver 10.0.0.1\n");
        cluster.control_plane = Some(cluster.shell(include_str!("control_plane.sh")));
        wait::until_true("the API server", LIMIT, || {
            proxy().request("GET", "/readyz", b"").is_ok()
        });
        cluster.kubelet = Some(Kubelet::start(cluster.directory.path().to_owned()));
        std::os::unix::fs::symlink(
            binaries::workspace().join("control"),
            cluster.directory.path().join("control"),
        )
        .unwrap();
        cluster
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.directory.path().join(file), text).unwrap();
    }

    fn shell(&self, script: &str) -> Session {
        let tools = [
            tools::KUBERNETES,
            tools::KUBECTL,
            tools::HELM,
            tools::ETCD,
            tools::COREDNS,
        ]
        .map(|tool| tool.file("bin"));
        let known = std::env::var_os("PATH").unwrap();
        let path = tools
            .into_iter()
            .chain([binaries::control().with_file_name("")])
            .chain(std::env::split_paths(&known));
        let home = self.directory.path();
        let mut bash = Command::new("unshare");
        bash.args(["--mount", "bash"])
            .current_dir(home)
            .env_clear()
            .env("PATH", std::env::join_paths(path).unwrap());
        bash.env("HOME", home)
            .env("KUBECONFIG", home.join("kubeconfig"));
        Session::start(bash, &format!("{PREPARE}{script}"))
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        let mut shell = self.shell(&format!("{{\n{script}\n}} >output"));
        wait::until_true(script, LIMIT, || {
            assert!(
                !self.kubelet.as_ref().unwrap().has_stopped(),
                "a pod has failed"
            );
            !shell.0.is_alive()
        });
        assert!(shell.0.wait(LIMIT).success(), "{script}");
        fs::read_to_string(self.directory.path().join("output")).unwrap()
    }

    /// Runs the block of the page that begins with these words.
    #[track_caller]
    fn follow(&self, words: &str) {
        self.run(
            commands(PAGE)
                .into_iter()
                .find(|block| block.starts_with(words))
                .expect("the page has it"),
        );
    }

    fn read(&self, path: &str) -> Value {
        let curl = r#"curl -fsSk --retry 20 --retry-delay 1 --retry-all-errors -m 5 -H "X-Consul-Token: $(cat cluster/management.token)""#;
        serde_json::from_str(&self.run(&format!(r#"{curl} "$CALLBOARD_HTTP_ADDR/v1/{path}""#)))
            .unwrap()
    }

    fn until_count(&self, path: &str, count: usize) {
        wait::until_true(&format!("{count} rows in {path}"), LIMIT, || {
            list(&self.read(path)).count() == count
        });
    }

    fn install(&self) {
        self.follow("callboard init -kubernetes");
        self.run(
            "for name in callboard default; do kubectl label namespace $name \
             pod-security.kubernetes.io/enforce=restricted; done",
        );
        self.follow("helm -n callboard install");
        self.follow("cd cluster");
    }

    /// Starts `users` outside Kubernetes, and returns its port for `web`.
    fn virtual_machine(&self, application: &Backend) -> (Session, Http) {
        self.follow("cat /proc");
        let command = commands(PAGE)
            .into_iter()
            .find(|block| block.contains("--service users"))
            .unwrap();
        let command = command.replace("8080", &application.address.port().to_string());
        (
            self.shell(&format!(
                "SERVERS=$CALLBOARD_HTTP_ADDR ADDRESS=10.0.0.1\n{command}"
            )),
            Http::new(([127, 0, 0, 1], 9101).into()),
        )
    }
}

/// Sends short and long requests that cannot be repeated, while `change` runs.
fn loses_no_call(web: Http, what: &str, change: impl FnOnce()) {
    let callers = ["/0.05", "/0.05", "/3"].map(|path| {
        let (stop, stopped) = mpsc::channel::<()>();
        let calls =
            std::iter::repeat_with(move || web.request("POST", path, b"").unwrap().ok().text());
        (
            stop,
            thread::spawn(move || {
                calls
                    .take_while(|_| stopped.try_recv() == Err(TryRecvError::Empty))
                    .count()
            }),
        )
    });
    change();
    let counts = callers
        .map(|(_, caller)| caller)
        .map(|caller| caller.join().expect("no call has failed"));
    assert!(counts.iter().all(|count| *count > 0));
    println!(
        "figure: {what}: {} calls, none failed",
        counts.iter().sum::<usize>()
    );
}

#[test]
#[ignore = "cargo verify long kubernetes"]
fn long_the_servers_return_on_new_addresses_and_scale() {
    let cluster = Cluster::start();
    cluster.install();
    cluster.run("! helm -n callboard upgrade callboard control/packaging/chart --set replicas=2");
    cluster.run("for key in $(seq 20); do callboard kv put $key; done");
    let before = cluster.read("status/peers");
    cluster.run("kubectl -n callboard delete pods --all --force");
    wait::until_true("new addresses", LIMIT, || {
        list(&cluster.read("status/peers")).all(|peer| list(&before).all(|old| old != peer))
    });
    cluster.until_count("kv/?keys", 20);
    // The second time, servers return that have left.
    for count in [5, 3, 1, 3] {
        let command = commands(PAGE)
            .into_iter()
            .find(|block| block.contains("replicas=5"))
            .unwrap();
        cluster.run(&format!(
            "{}{ROLLED_OUT}",
            command.replace("=5", &format!("={count}"))
        ));
        wait::until_true("the pods", LIMIT, || {
            list(&proxy().get("/api/v1/pods").json()["items"]).count() == count
        });
        assert_eq!(list(&cluster.read("status/peers")).count(), count);
    }
    let voters = || {
        Vec::from_iter(
            list(&cluster.read("operator/raft/configuration")["Servers"])
                .map(|server| text(&server["ID"])),
        )
    };
    let before = voters();
    cluster.follow("callboard init -renew");
    let mut rollout = cluster.shell(ROLLED_OUT);
    wait::until_true("the restart", LIMIT, || {
        assert_eq!(voters(), before, "a restart keeps the vote");
        !rollout.0.is_alive()
    });
    cluster.until_count("kv/?keys&consistent", 20);
}

#[test]
#[ignore = "cargo verify long kubernetes"]
fn long_pods_log_in_call_a_virtual_machine_and_are_replaced_without_a_lost_call() {
    let cluster = Cluster::start();
    cluster.install();
    cluster.follow("callboard acl auth-method create");
    let application = Backend::start("users");
    let (_sidecar, web) = cluster.virtual_machine(&application);
    cluster.write("web.yaml", block("yaml"));
    cluster.follow("kubectl create serviceaccount");
    wait::until_true("a call", LIMIT, || {
        web.request("POST", "/0", b"")
            .is_ok_and(|reply| reply.text() == "users")
    });
    only_its_own_service_is_allowed(&cluster);
    the_sidecar_logs_in_at_consul_too(&cluster);

    loses_no_call(web, "a rolling replacement of the pods", || {
        let patch = json!({
            "spec": {
                "template": {"metadata": {"labels": {"topology.kubernetes.io/zone": "north"}}},
            },
        });
        cluster.run(&format!(
            "kubectl patch deployment/web -p '{patch}'; kubectl rollout status deployment/web"
        ));
        cluster.until_count("acl/tokens?authmethod=kubernetes", 2);
    });
    assert_eq!(
        cluster.read("health/service/web?passing")[1]["Service"]["Meta"]["zone"],
        "north"
    );
    loses_no_call(web, "an upgrade of the chart", || {
        cluster.run(&format!(
            "helm -n callboard upgrade callboard control/packaging/chart --set \
             config.log_json=true; {ROLLED_OUT}"
        ));
    });

    let mut template = proxy()
        .get("/apis/apps/v1/namespaces/default/deployments/web")
        .json()["spec"]["template"]
        .take();
    template["metadata"].take();
    template["spec"]["restartPolicy"] = json!("Never");
    template["spec"]["containers"][0]["args"] = json!(["once"]);
    cluster.write(
        "job.json",
        &json!({
            "apiVersion": "batch/v1",
            "kind": "Job",
            "metadata": {"name": "once"},
            "spec": {"template": template},
        })
        .to_string(),
    );
    cluster.run(
        "kubectl create -f job.json; kubectl wait --for=condition=complete --timeout=100s job/once",
    );
    cluster.until_count("acl/tokens?authmethod=kubernetes", 2);
    cluster.until_count("catalog/nodes", 3 + 2 + 1);

    // Without kube-proxy, a pod takes the place of the Service's address.
    let server = text(&cluster.read("status/leader")).replace(":8300", ":8600");
    cluster.write("consul.conf", &block("text").replace("10.96.0.53", &server));
    cluster.run("cat consul.conf >>Corefile");
    let dns = Dns::new(([127, 0, 0, 1], 53).into());
    wait::until_true("CoreDNS", LIMIT, || {
        dns.addresses("web.service.consul").len() == 2
    });
}

fn the_sidecar_logs_in_at_consul_too(cluster: &Cluster) {
    let consul = Consul::dev_with(&[
        r#"-hcl=acl { enabled = true default_policy = "deny" tokens { master = "root" } }"#,
    ]);
    let admin = consul.http.with_token("root");
    wait::until_true("access control", LIMIT, || {
        admin.get("/v1/acl/token/self").status == 200
    });
    let reviewer = cluster.run("kubectl -n callboard create token callboard-server");
    let config = json!({
        "Host": "https://10.0.0.1:6443",
        "CACert": cluster.run("cat apiserver.crt"),
        "ServiceAccountJWT": reviewer.trim(),
    });
    admin.put_json(
        "/v1/acl/auth-method",
        &json!({"Name": "pods", "Type": "kubernetes", "Config": config}),
    );
    admin.put_json(
        "/v1/acl/binding-rule",
        &json!({"AuthMethod": "pods", "BindType": "service", "BindName": "${serviceaccount.name}"}),
    );
    let flags = "--auth-method pods --bearer-token-file own.jwt --service web --port 1";
    let mut sidecar = cluster.shell(&format!(
        "exec callboard-sidecar --control {} {flags}",
        admin.address
    ));
    wait::until_true("the registration", LIMIT, || {
        admin.get("/v1/catalog/service/web").json() != json!([])
    });
    assert_ne!(
        admin.get("/v1/acl/tokens?authmethod=pods").json(),
        json!([])
    );
    sidecar.0.terminate();
    assert!(sidecar.0.wait(LIMIT).success());
    assert_eq!(
        ["acl/tokens?authmethod=pods", "catalog/service/web"]
            .map(|path| admin.get(&format!("/v1/{path}")).json()),
        [json!([]), json!([])]
    );
}

fn only_its_own_service_is_allowed(cluster: &Cluster) {
    let pod = &proxy().get("/api/v1/namespaces/default/pods").json()["items"][0];
    let name = text(&pod["metadata"]["name"]);
    let refusals = cluster.run(&format!(
        r#"
kubectl create token web --bound-object-kind Pod --bound-object-name {name} >own.jwt
kubectl -n callboard create token default >other.jwt
echo admin >user.jwt
callboard-sidecar --auth-method kubernetes --bearer-token-file own.jwt --service users --port 1 --node {name}_default --address {} 2>&1 || :
for file in other user; do callboard login -method kubernetes -bearer-token-file $file.jwt -token-sink-file sink 2>&1 || :; done
curl -s -X POST {0}:9102/drain
callboard acl auth-method create -name outside -type kubernetes -kubernetes-host https://10.0.0.1:6443 \
  -kubernetes-ca-cert @apiserver.crt -kubernetes-service-account-jwt "$(kubectl -n callboard create token callboard-server)"
callboard acl binding-rule create -method outside -bind-type service -bind-name '${{serviceaccount.name}}'
callboard login -method outside -bearer-token-file own.jwt -token-sink-file sink"#,
        text(&pod["status"]["podIP"])
    ));
    for refusal in [
        "'service:write' on \"users\"",
        "no binding rule",
        "not a valid token of a service account",
        "loopback",
    ] {
        assert!(refusals.contains(refusal), "{refusal}: {refusals}");
    }
}

#[test]
#[ignore = "cargo verify long kubernetes"]
fn long_skopeo_reads_the_images_in_both_formats() {
    let out = tempfile::tempdir().unwrap();
    succeed(
        cargo(&["images", "--programs"])
            .arg(binaries::control().with_file_name(""))
            .arg("--out")
            .arg(out.path()),
    );
    for name in ["callboard", "callboard-sidecar"] {
        for format in ["oci", "docker"] {
            let script = format!(
                "skopeo --insecure-policy copy -q {format}-archive:{name}.tar:localhost/{name}:{} \
                 dir:copy; skopeo inspect --config dir:copy; tar -tvf copy/$(ls -S copy | head -1)",
                env!("CARGO_PKG_VERSION")
            );
            let shown = succeed(Command::new("sh").args(["-ec", &script]).current_dir(&out));
            let entry = |path: &str| {
                shown
                    .lines()
                    .find(|line| line.ends_with(path))
                    .unwrap_or_default()
            };
            assert!(
                shown.contains(r#""User": "65532:65532""#)
                    && entry(&format!("./usr/bin/{name}")).starts_with("-rwxr-xr-x 0/0"),
                "{shown}"
            );
            assert_eq!(
                entry("./var/lib/callboard/").contains("65532/65532"),
                name == "callboard"
            );
        }
    }
}

#[test]
fn the_chart_and_the_page_name_this_version() {
    let version = env!("CARGO_PKG_VERSION");
    let chart = include_str!("../../../control/packaging/chart/Chart.yaml");
    assert!(chart.contains(&format!("version: {version}\nappVersion: {version}\n")));
    assert!(block("yaml").contains(&format!("callboard-sidecar:{version}")));
}
