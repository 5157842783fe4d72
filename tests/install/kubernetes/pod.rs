//! Runs the containers of a pod as processes in a network namespace, with their files, probes and
//! hooks.
//!
//! A container of Callboard sees only its binary, the system's libraries and its volumes, as the
//! user of the image. Every other image stands for `application.py`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use callboard_proto::api::kv::decode_base64;
use callboard_tests::member::text;
use callboard_tests::namespace::{Namespace, ip};
use callboard_tests::process::{Process, succeed};
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};

use super::api::{list, proxy, send};

pub(super) const LIMIT: Duration = Duration::from_secs(180);

/// Mounts pairs of a source and a path into the current directory, and runs the command after `--`
/// in it.
const ENTER: &str = r#"
while [ "$1" != -- ]; do
  mkdir -p ".$(dirname "$2")"
  if [ -d "$1" ]; then mkdir -p ".$2"; else touch ".$2"; fi
  mount --rbind "$1" ".$2"
  shift 2
done
shift
exec chroot --userspec=65532:65532 . "$@"
"#;

pub(super) struct Pod {
    /// In the order of their start.
    pub(super) containers: Vec<(Value, Process)>,
    sandbox: Sandbox,
}

/// What the containers of a pod share.
struct Sandbox {
    object: Value,
    network: Namespace,
    directory: PathBuf,
    volumes: BTreeMap<String, PathBuf>,
}

impl Pod {
    /// `object` has the address of the pod in its status. `shared` is the directory of the control
    /// plane.
    pub(super) fn start(object: Value, number: u8, shared: &Path) -> Pod {
        let network = Namespace::make(&format!("pod{number}"));
        let name = network.name();
        for line in [
            format!("link add pod{number} master pods up type veth peer name eth0 netns {name}"),
            format!(
                "-n {name} address add {}/16 dev eth0",
                text(&object["status"]["podIP"])
            ),
            format!("-n {name} link set eth0 up"),
        ] {
            ip(&Vec::from_iter(line.split(' '))).unwrap();
        }
        let directory = shared.join(format!("pod{number}"));
        fs::create_dir_all(directory.join("root/etc")).unwrap();
        let search = "search svc.cluster.local cluster.local\noptions ndots:5";
        fs::write(
            directory.join("root/etc/resolv.conf"),
            format!("nameserver 10.0.0.1\n{search}\n"),
        )
        .unwrap();
        let spec = object["spec"].clone();
        let mut containers = Vec::new();
        let mut pod = Sandbox {
            object,
            network,
            directory,
            volumes: BTreeMap::new(),
        };
        pod.volumes = list(&spec["volumes"])
            .map(|volume| (text(&volume["name"]), pod.volume(volume, shared)))
            .collect();
        for container in list(&spec["initContainers"]).chain(list(&spec["containers"])) {
            let mut process = Process::start(&mut pod.command(container, None));
            wait::until_true("the startup probe", LIMIT, || {
                let has_started = pod.passes(container, &container["startupProbe"]);
                assert!(has_started || process.is_alive(), "a container has ended");
                has_started
            });
            containers.push((container.clone(), process));
        }
        Pod {
            containers,
            sandbox: pod,
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.containers.iter().all(|(container, _)| {
            assert!(
                self.sandbox.passes(container, &container["livenessProbe"]),
                "a container is not alive"
            );
            self.sandbox.passes(container, &container["readinessProbe"])
        })
    }

    /// All hooks begin at once. A container gets SIGTERM after its hook, and a sidecar also after
    /// the later containers.
    pub(super) fn terminate(self) {
        let Pod {
            mut containers,
            sandbox,
        } = self;
        let grace = Duration::from_secs(
            sandbox.object["spec"]["terminationGracePeriodSeconds"]
                .as_u64()
                .unwrap(),
        );
        containers.retain_mut(|(_, process)| process.is_alive());
        let pod = &sandbox;
        thread::scope(|scope| {
            let hook = |container: Value| {
                scope.spawn(move || pod.passes(&container, &container["lifecycle"]["preStop"]))
            };
            let hooks = Vec::from_iter(
                containers
                    .iter()
                    .map(|(container, _)| hook(container.clone())),
            );
            for ((_, process), hook) in containers.iter_mut().zip(hooks).rev() {
                assert!(hook.join().unwrap(), "a hook has failed");
                if process.is_alive() {
                    process.terminate();
                }
                assert!(matches!(process.wait(grace).code(), None | Some(0)));
            }
        });
    }
}

impl Sandbox {
    fn volume(&self, volume: &Value, shared: &Path) -> PathBuf {
        let metadata = &self.object["metadata"];
        let namespace = format!("/api/v1/namespaces/{}", text(&metadata["namespace"]));
        let claim = volume["persistentVolumeClaim"]["claimName"].as_str();
        let path = claim.map_or_else(
            || self.directory.join(text(&volume["name"])),
            |claim| shared.join(claim),
        );
        fs::create_dir_all(&path).unwrap();
        let write = |name: &str, bytes: Vec<u8>| fs::write(path.join(name), bytes).unwrap();
        for (kind, name) in [
            ("configmaps", &volume["configMap"]["name"]),
            ("secrets", &volume["secret"]["secretName"]),
        ] {
            let Some(name) = name.as_str() else { continue };
            for (file, value) in proxy()
                .get(&format!("{namespace}/{kind}/{name}"))
                .ok()
                .json()["data"]
                .as_object()
                .unwrap()
            {
                write(
                    file,
                    if kind == "secrets" {
                        decode_base64(&text(value)).unwrap()
                    } else {
                        text(value).into()
                    },
                );
            }
        }
        if volume["projected"].is_object() {
            let account = format!(
                "{namespace}/serviceaccounts/{}/token",
                text(&self.object["spec"]["serviceAccountName"])
            );
            let bound = json!({
                "spec": {
                    "boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": metadata["name"]},
                },
            });
            write(
                "token",
                text(&send("POST", &account, &bound).json()["status"]["token"]).into(),
            );
            write("namespace", text(&metadata["namespace"]).into());
            write("ca.crt", fs::read(shared.join("apiserver.crt")).unwrap());
        }
        if claim.is_some() || volume["emptyDir"].is_object() {
            // The volume belongs to root, as in a cluster.
            succeed(
                Command::new("sh")
                    .args(["-c", "chgrp 65532 . && chmod 2770 ."])
                    .current_dir(&path),
            );
        }
        path
    }

    /// The command of a container, or another one inside it.
    fn command(&self, container: &Value, other: Option<&Value>) -> Command {
        let mut variables = vec![
            ("KUBERNETES_SERVICE_HOST".to_owned(), "10.0.0.1".to_owned()),
            ("KUBERNETES_SERVICE_PORT".to_owned(), "6443".to_owned()),
        ];
        for variable in list(&container["env"]) {
            let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
                None => &variable["value"],
                Some(path) => match path.split('\'').nth(1) {
                    Some(label) => &self.object["metadata"]["labels"][label],
                    None => path
                        .split('.')
                        .fold(&self.object, |value, field| &value[field]),
                },
            };
            variables.push((
                text(&variable["name"]),
                value.as_str().unwrap_or_default().to_owned(),
            ));
        }
        let expand = |word| {
            variables.iter().fold(text(word), |word, (name, value)| {
                word.replace(&format!("$({name})"), value)
            })
        };
        let arguments = list(other.unwrap_or(&container["args"])).map(expand);
        let version = env!("CARGO_PKG_VERSION");
        let programs = [
            ("callboard", binaries::control()),
            ("callboard-sidecar", binaries::sidecar()),
        ];
        let Some((name, binary)) = programs
            .into_iter()
            .find(|(name, _)| container["image"] == format!("localhost/{name}:{version}"))
        else {
            let mut command = self.network.inside(Path::new("python3"));
            command
                .args(["-c", include_str!("application.py")])
                .args(arguments)
                .env("no_proxy", "*");
            return command;
        };
        let program = format!("/usr/bin/{name}");
        let mut command = self.network.inside(Path::new("unshare"));
        command
            .args(["--mount", "sh", "-ec", ENTER, "sh"])
            .arg(binary)
            .arg(&program);
        for path in ["/lib", "/lib64", "/proc"]
            .into_iter()
            .filter(|path| Path::new(path).exists())
        {
            command.args([path; 2]);
        }
        for mount in list(&container["volumeMounts"]) {
            command
                .arg(&self.volumes[&text(&mount["name"])])
                .arg(text(&mount["mountPath"]));
        }
        command
            .arg("--")
            .args(other.is_none().then_some(program))
            .args(arguments);
        command
            .current_dir(self.directory.join("root"))
            .envs(variables);
        command
    }

    /// Runs a probe or a hook, if there is one.
    fn passes(&self, container: &Value, action: &Value) -> bool {
        let get = &action["httpGet"];
        let mut command = match action {
            Value::Null => return true,
            _ if get.is_null() => self.command(container, Some(&action["exec"]["command"])),
            _ => {
                let address = text(&self.object["status"]["podIP"]);
                let url = format!(
                    "{}://{address}:{}{}",
                    text(&get["scheme"]),
                    get["port"],
                    text(&get["path"])
                );
                let mut curl = Command::new("curl");
                curl.args([
                    "--fail",
                    "--silent",
                    "--insecure",
                    "--noproxy",
                    "*",
                    "--max-time",
                    "60",
                    &url,
                ]);
                curl
            }
        };
        let output = command.output().unwrap();
        assert!(
            output.status.success() || output.stderr.is_empty(),
            "{action}: {output:?}"
        );
        output.status.success()
    }
}
