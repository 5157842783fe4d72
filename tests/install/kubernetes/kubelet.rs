//! Takes the place of the scheduler and the kubelet: runs every pod at a new address, and reports
//! its status.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use callboard_tests::member::text;
use serde_json::{Value, json};

use super::api::{list, proxy, send};
use super::pod::Pod;

const PERIOD: Duration = Duration::from_millis(500);

/// Kills the pods when it is dropped.
pub(super) struct Kubelet {
    has_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Kubelet {
    pub(super) fn start(shared: PathBuf) -> Kubelet {
        let has_stopped = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&has_stopped);
        Kubelet {
            has_stopped,
            thread: Some(thread::spawn(move || run(&shared, &stop))),
        }
    }

    /// Whether a pod has failed.
    pub(super) fn has_stopped(&self) -> bool {
        self.has_stopped.load(Relaxed)
    }
}

impl Drop for Kubelet {
    fn drop(&mut self) {
        self.has_stopped.store(true, Relaxed);
        assert!(
            self.thread.take().unwrap().join().is_ok() || thread::panicking(),
            "a pod has failed"
        );
    }
}

fn run(shared: &Path, stop: &AtomicBool) {
    let mut known = BTreeSet::new();
    thread::scope(|scope| {
        while !stop.load(Relaxed) {
            for pod in list(&proxy().get("/api/v1/pods").ok().json()["items"]) {
                if known.insert(text(&pod["metadata"]["uid"])) {
                    let number = u8::try_from(known.len()).unwrap();
                    let metadata = pod["metadata"].clone();
                    let pod = scope.spawn(move || run_pod(&metadata, number, shared, stop));
                    scope.spawn(|| {
                        pod.join()
                            .inspect_err(|_| stop.store(true, Relaxed))
                            .unwrap();
                    });
                }
            }
            publish_names(shared);
            thread::sleep(PERIOD);
        }
    });
}

/// Gives the name of each Service the addresses of its ready endpoints.
fn publish_names(shared: &Path) {
    let mut lines = String::new();
    for slice in list(
        &proxy()
            .get("/apis/discovery.k8s.io/v1/endpointslices")
            .ok()
            .json()["items"],
    ) {
        let service = text(&slice["metadata"]["labels"]["kubernetes.io/service-name"]);
        let namespace = text(&slice["metadata"]["namespace"]);
        for endpoint in
            list(&slice["endpoints"]).filter(|endpoint| endpoint["conditions"]["ready"] == true)
        {
            lines += &format!(
                "{} {service}.{namespace}.svc.cluster.local\n",
                text(&endpoint["addresses"][0])
            );
        }
    }
    std::fs::write(shared.join("hosts.new"), lines).unwrap();
    std::fs::rename(shared.join("hosts.new"), shared.join("hosts")).unwrap();
}

fn run_pod(metadata: &Value, number: u8, shared: &Path, stop: &AtomicBool) {
    let path = format!(
        "/api/v1/namespaces/{}/pods/{}",
        text(&metadata["namespace"]),
        text(&metadata["name"])
    );
    send(
        "POST",
        &format!("{path}/binding"),
        &json!({"metadata": {"name": metadata["name"]}, "target": {"name": "node"}}),
    );
    let current =
        || Some(proxy().get(&path).json()).filter(|pod| pod["metadata"]["uid"] == metadata["uid"]);
    let report = |phase: &str, is_ready: bool| {
        let mut pod = current()?;
        let now = callboard_tests::process::succeed(
            std::process::Command::new("date").args(["-u", "+%FT%TZ"]),
        );
        let ready = json!({
            "type": "Ready",
            "status": if is_ready { "True" } else { "False" },
            "lastTransitionTime": now.trim(),
        });
        pod["metadata"]["resourceVersion"].take();
        pod["status"] =
            json!({"phase": phase, "podIP": format!("10.0.1.{number}"), "conditions": [ready]});
        Some(send("PUT", &format!("{path}/status"), &pod).ok().json())
    };
    let Some(object) = report("Running", false) else {
        return;
    };
    // A volume is attached to one pod at a time, and its predecessor may have been deleted by
    // force.
    let attachment =
        std::fs::File::create(shared.join(format!("{}.lock", text(&metadata["name"])))).unwrap();
    attachment.lock().unwrap();
    let mut pod = Pod::start(object, number, shared);
    let mut was_ready = false;
    // A pod that is deleted by force is killed.
    while let Some(object) = current().filter(|_| !stop.load(Relaxed)) {
        let (_, application) = pod.containers.last_mut().unwrap();
        if !application.is_alive() {
            assert!(
                application.wait(PERIOD).success() && object["spec"]["restartPolicy"] == "Never"
            );
            pod.terminate();
            report("Succeeded", false);
            return;
        }
        if object["metadata"]["deletionGracePeriodSeconds"].as_u64() > Some(0) {
            pod.terminate();
            send(
                "DELETE",
                &path,
                &json!({"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}}),
            );
            return;
        }
        if pod.is_ready() != was_ready {
            was_ready = !was_ready;
            report("Running", was_ready);
        }
        thread::sleep(PERIOD);
    }
}
