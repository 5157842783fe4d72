//! A Kubernetes cluster with the images, and a shell that is pointed at it.
//!
//! Each test starts its own with `cluster.sh`, unless `CALLBOARD_TEST_KUBECONFIG` names one.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command};
use std::time::{Duration, Instant};

use callboard_tests::process::{Process, succeed};
use callboard_tests::{binaries, needs, tools, wait};
use tempfile::TempDir;

use crate::shell::Session;

pub(super) const LIMIT: Duration = Duration::from_secs(300);
/// The variable with the kubeconfig of a cluster that is given.
const GIVEN: &str = "CALLBOARD_TEST_KUBECONFIG";
/// The variable with the command that loads an archive into that cluster.
const LOAD_IMAGE: &str = "CALLBOARD_TEST_LOAD_IMAGE";

/// Begins every script. The commands of the page use the Service's address, because a forwarded
/// port ends with its pod.
const PRELUDE: &str = r#"
set -o pipefail
if [ -e api ]; then
  . cluster/env.sh
  export CALLBOARD_HTTP_ADDR=$(cat api) CALLBOARD_TLS_SERVER_NAME=localhost
fi
"#;
/// The applications are in `shop`, so that deleting two namespaces cleans a given cluster.
const PREPARE: &str = "
kubectl create namespace shop
kubectl label namespace shop pod-security.kubernetes.io/enforce=restricted
kubectl config set-context --current --namespace shop";
const CLEAN: &str = "
helm -n callboard uninstall callboard --ignore-not-found --wait
kubectl -n callboard wait --for=delete pods --all --timeout=2m
kubectl delete crd -l callboard-test
kubectl delete namespace shop callboard --ignore-not-found";
const DESCRIBE: &str = "
kubectl get pods --all-namespaces
kubectl get events --all-namespaces --field-selector type=Warning | tail -n 15
for pod in $(kubectl get pods -o name); do kubectl logs --all-containers --prefix --tail=10 $pod; done";

pub(super) struct Cluster {
    origin: Origin,
    directory: TempDir,
}

enum Origin {
    /// `cluster.sh`, which ends when its input is closed.
    Started(Process, Option<ChildStdin>),
    /// The lock lets one test at a time use it.
    Given { _lock: File },
}

/// Where `cargo images` has written its archives.
pub(super) fn product_images() -> [PathBuf; 2] {
    ["callboard.tar", "callboard-sidecar.tar"].map(|name| {
        let path = binaries::workspace().join("target/debian").join(name);
        if !path.exists() {
            needs::missing("the archives of `cargo images`, which `cargo verify long` builds");
        }
        path
    })
}

fn script(name: &str) -> PathBuf {
    let directory = binaries::workspace().join("tests/install/kubernetes");
    directory.join(name)
}

/// A command that finds the programs of Kubernetes and of this workspace.
fn command(program: impl AsRef<Path>) -> Command {
    let tools = [
        tools::KUBERNETES,
        tools::KUBELET,
        tools::KUBECTL,
        tools::HELM,
        tools::ETCD,
        tools::COREDNS,
    ];
    let known = std::env::var_os("PATH").unwrap();
    let path = tools
        .map(|tool| tool.file("bin"))
        .into_iter()
        .chain([binaries::control().with_file_name("")])
        .chain(std::env::split_paths(&known))
        .chain([PathBuf::from("/usr/sbin")]);

    let mut command = Command::new(program.as_ref());
    command.env("PATH", std::env::join_paths(path).unwrap());
    command
}

impl Cluster {
    /// A given cluster has the IP version that it has.
    pub(super) fn start(ip_version: u8) -> Cluster {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        std::os::unix::fs::symlink(binaries::workspace().join("control"), path.join("control"))
            .unwrap();

        let images = path.join("images");
        fs::create_dir(&images).unwrap();
        for archive in product_images() {
            std::os::unix::fs::symlink(&archive, images.join(archive.file_name().unwrap()))
                .unwrap();
        }
        for program in ["busybox", "catatonit"] {
            needs::program(program);
        }
        succeed(Command::new(script("images.sh")).current_dir(&images));

        let origin = match std::env::var_os(GIVEN) {
            Some(kubeconfig) => take(Path::new(&kubeconfig), path),
            None => launch(ip_version, path),
        };
        let cluster = Cluster { origin, directory };
        cluster.run(PREPARE);
        cluster
    }

    pub(super) fn write(&self, file: &str, text: &str) {
        fs::write(self.directory.path().join(file), text).unwrap();
    }

    /// Starts a script in the network of the node.
    pub(super) fn shell(&self, script: &str) -> Session {
        let path = self.directory.path();
        let mut bash = match self.origin {
            Origin::Given { .. } => command("bash"),
            Origin::Started(..) => {
                let pid = fs::read_to_string(path.join("node/pid")).unwrap();
                let mut nsenter = command("nsenter");
                nsenter.args(["--net", "--target", pid.trim(), "bash"]);
                nsenter
            }
        };

        // The addresses of the cluster are not behind a proxy.
        bash.current_dir(path)
            .env("KUBECONFIG", path.join("kubeconfig"))
            .env("KUBECACHEDIR", path.join("cache"))
            .env("no_proxy", "*")
            .env("NO_PROXY", "*");
        Session::start(bash, &format!("{PRELUDE}{script}"))
    }

    /// Runs a script, and returns its output or its errors.
    pub(super) fn attempt(&self, script: &str) -> Result<String, String> {
        let mut shell = self.shell(&format!("{{\n{script}\n}} >output 2>errors"));
        let ended = wait::within(LIMIT, || (!shell.0.is_alive()).then_some(()));

        let read = |name| fs::read_to_string(self.directory.path().join(name)).unwrap_or_default();
        if ended.is_some() && shell.0.wait(LIMIT).success() {
            Ok(read("output"))
        } else {
            Err(read("output") + &read("errors") + &shell.0.stderr())
        }
    }

    /// Runs a script that must succeed, and returns its output without the last line break.
    #[track_caller]
    pub(super) fn run(&self, script: &str) -> String {
        match self.attempt(script) {
            Ok(output) => output.trim_end().to_owned(),
            Err(errors) => panic!("{script}\n{errors}"),
        }
    }

    /// Repeats a script until it prints `expected`.
    #[track_caller]
    pub(super) fn until(&self, script: &str, expected: &str) {
        let begun = Instant::now();
        loop {
            // Each run costs the node's few cores a start of kubectl, so leave a pause.
            let found = self.attempt(script);
            if found.as_ref().is_ok_and(|output| output.trim() == expected) {
                return;
            }
            assert!(
                begun.elapsed() < LIMIT,
                "{script}: {found:?}, not {expected:?}"
            );
            std::thread::sleep(Duration::from_secs(1));
        }
    }
}

fn launch(ip_version: u8, directory: &Path) -> Origin {
    needs::root();
    if !Path::new("/sys/fs/cgroup/cpuset/cpuset.cpus").exists() {
        needs::unavailable(&format!("cgroup v1, or a cluster in {GIVEN}"));
    }
    for program in ["containerd", "runc", "nft", "ip", "openssl"] {
        needs::program(program);
    }

    let mut start = command(script("cluster.sh"));
    start
        .current_dir(directory)
        .env("IMAGES", directory.join("images"))
        .env("CNI", tools::CNI_PLUGINS.file("lib/cni"))
        .env("IP_VERSION", ip_version.to_string())
        .env("no_proxy", "*")
        .env("NO_PROXY", "*")
        .args(["node", "sh", "-c", "echo ready; cat"]);
    let (process, input) = Process::with_input(&mut start);
    assert_eq!(process.line(LIMIT), "ready");

    fs::copy(
        directory.join("node/kubeconfig"),
        directory.join("kubeconfig"),
    )
    .unwrap();
    Origin::Started(process, Some(input))
}

fn take(kubeconfig: &Path, directory: &Path) -> Origin {
    let lock = File::create(tools::cache().join("given-cluster.lock")).unwrap();
    lock.lock().unwrap();

    let kubectl = |arguments: &str| {
        let mut kubectl = command("kubectl");
        succeed(
            kubectl
                .env("KUBECONFIG", kubeconfig)
                .args(arguments.split(' ')),
        )
    };
    let present = kubectl("get namespace callboard shop --ignore-not-found -o name");
    assert_eq!(present, "", "the test would delete these at its end");
    // A copy, because the test changes the namespace of its context.
    fs::write(
        directory.join("kubeconfig"),
        kubectl("config view --flatten --minify"),
    )
    .unwrap();

    let load = std::env::var(LOAD_IMAGE).unwrap_or_else(|_| needs::missing(LOAD_IMAGE));
    let script = format!(r#"for archive in "$0"/images/*.tar; do {load} "$archive"; done"#);
    succeed(command("sh").args(["-ec", &script]).arg(directory));
    Origin::Given { _lock: lock }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let (Ok(state) | Err(state)) = self.attempt(DESCRIBE);
            println!("{state}");
        }

        match &mut self.origin {
            Origin::Started(process, input) => {
                input.take();
                wait::within(LIMIT, || (!process.is_alive()).then_some(()));
            }
            Origin::Given { .. } => {
                if let Err(errors) = self.attempt(CLEAN) {
                    println!("could not clean the cluster: {errors}");
                }
            }
        }
    }
}
