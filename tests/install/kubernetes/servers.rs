//! The chart: what operators do with the servers after the first day.

use super::cluster::Cluster;
use super::page::{RELEASED, ROLLED_OUT, UPGRADE, git};

const PODS: &str = "kubectl -n callboard get pods -o name | wc -l";
const VOTERS: &str = "callboard operator raft list-peers | awk 'NR > 1 { print $1, $2 }' | sort";

/// Stands in for the definition of the Prometheus Operator.
const SERVICE_MONITORS: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: servicemonitors.monitoring.coreos.com, labels: {callboard-test: ''}}
spec:
  group: monitoring.coreos.com
  scope: Namespaced
  names: {kind: ServiceMonitor, plural: servicemonitors}
  versions:
    - name: v1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
";

/// Scrapes what the ServiceMonitor selects, as it says, and counts the servers that have responded.
const SCRAPE: &str = r#"
kubectl -n callboard get servicemonitor callboard-server -o json | jq .spec >monitor.json
field() { jq -r ".endpoints[0].$1" monitor.json; }
secret() { kubectl -n callboard get secret $(field $1.name) -o json | jq -r ".data[\"$(field $1.key)\"] | @base64d"; }
secret tlsConfig.ca.secret >monitor-ca.pem
token=$(secret authorization.credentials)
name=$(field tlsConfig.serverName)
labels=$(jq -r '.selector.matchLabels | to_entries | map("\(.key)=\(.value)") | join(",")' monitor.json)
kubectl -n callboard get endpointslices -l "$labels" -o json >slices.json
port=$(jq ".items[0].ports[] | select(.name == \"$(field port)\") | .port" slices.json)
for address in $(jq -r '.items[].endpoints[].addresses[0]' slices.json); do
  curl -fsS --cacert monitor-ca.pem --resolve "$name:$port:$address" -H "Authorization: Bearer $token" \
    -o /dev/null -w '%{http_code}\n' "$(field scheme)://$name:$port$(field path)"
done | grep -c 200"#;

const OPERATORS_VALUES: &str = "
podLabels: {team: platform}
podSecurityContext: {runAsNonRoot: true, runAsUser: 1234, runAsGroup: 1234, fsGroup: 1234, seccompProfile: {type: RuntimeDefault}}
extraVolumes: [{name: backups, emptyDir: {}}]
extraVolumeMounts: [{name: backups, mountPath: /backups}]
snapshots: {directory: /backups, interval: 5s}
";

#[test]
#[ignore = "cargo verify long kubernetes"]
fn long_the_released_chart_is_upgraded_and_an_update_keeps_the_majority() {
    let cluster = Cluster::start(4);
    let archive = cluster.run("echo $PWD/released.tar");
    let chart = format!("{RELEASED}:control/packaging/chart");
    git(&[
        "archive",
        "--prefix=released/",
        "--output",
        &archive,
        &chart,
    ]);
    cluster.run("tar -xf released.tar");
    // The cluster has only the images of this version.
    cluster.install(
        "./released",
        concat!("--set image.tag=", env!("CARGO_PKG_VERSION")),
    );
    cluster.run("callboard kv put kept 1");
    let voters = cluster.run(VOTERS);

    // This flag leaves out the values that the chart has gained.
    let released_upgrade = UPGRADE.replace("--reset-then-reuse-values", "--reuse-values");
    cluster.run(&format!("{released_upgrade}; {ROLLED_OUT}"));
    dns_is_not_published_with_the_api(&cluster, &released_upgrade);

    an_update_waits_for_a_server_that_is_down(&cluster);
    assert_eq!(cluster.run(VOTERS), voters);
    assert_eq!(cluster.run("callboard kv get kept"), "1");

    // That update has brought the operator's values.
    let users = "kubectl -n callboard get pods -l team=platform \
                 -o 'jsonpath={.items[*].spec.securityContext.runAsUser}'";
    assert_eq!(cluster.run(users), "1234 1234 1234");
    let saved = "for n in 0 1 2; do kubectl -n callboard exec callboard-server-$n -- callboard \
                 snapshot list /backups; done | grep /backups/ >/dev/null && echo saved";
    cluster.until(saved, "saved");
}

fn dns_is_not_published_with_the_api(cluster: &Cluster, released_upgrade: &str) {
    let resolve = |service: &str| {
        let server = cluster.service_address(service);
        format!("dig +short +tries=1 +time=1 @{server} consul.service.consul | wc -l")
    };
    let ports = "kubectl -n callboard get service callboard -o 'jsonpath={.spec.ports[*].name}'";
    cluster.until(&resolve("callboard"), "3");

    cluster.run(&format!("{released_upgrade} --set service.type=NodePort"));
    assert_eq!(cluster.run(ports), "https");
    cluster.until(&resolve("callboard-dns"), "3");
}

fn an_update_waits_for_a_server_that_is_down(cluster: &Cluster) {
    const READY: &str =
        "kubectl -n callboard get statefulset callboard-server -o jsonpath={.status.readyReplicas}";
    const STOPPING: &str = "kubectl -n callboard get pods -o json | jq -r '.items[].metadata | \
                            select(.deletionTimestamp) | .name'";

    // This image does not run a server, so the pod stays down until it is replaced.
    cluster.run("kubectl -n callboard set image pod/callboard-server-0 server=localhost/pause:1");
    cluster.until(READY, "2");
    cluster.until(
        "callboard kv put probe >/dev/null && echo written",
        "written",
    );
    // Kubernetes knows it sooner than the leader, for which a voter counts three more seconds.
    let silent = ".Voters[] | select(.Responds | not) | .Node";
    cluster.until_response("status/quorum", silent, "callboard-server-0");

    cluster.write("operator.yaml", OPERATORS_VALUES);
    cluster.run(&format!("{UPGRADE} -f operator.yaml"));
    cluster.until(STOPPING, "callboard-server-2");
    cluster.run("for n in $(seq 15); do callboard kv put probe $n; sleep 1; done");
    assert_eq!(cluster.run(STOPPING), "callboard-server-2");

    cluster.run(&format!(
        "kubectl -n callboard delete pod callboard-server-0; {ROLLED_OUT}"
    ));
}

#[test]
#[ignore = "cargo verify long kubernetes"]
fn long_the_servers_are_verified_scraped_restored_and_scaled() {
    let cluster = Cluster::start(4);
    cluster.install("control/packaging/chart", "");
    assert!(
        cluster
            .attempt(&format!("{UPGRADE} --set replicas=2"))
            .is_err()
    );

    ordinary_clients_verify_both_services(&cluster);

    cluster.write("monitors.yaml", SERVICE_MONITORS);
    cluster.run("kubectl create -f monitors.yaml; kubectl wait --for=condition=established -f monitors.yaml");
    cluster.follow("serviceMonitor.enabled=true");
    cluster.until(SCRAPE, "3");

    a_scheduled_snapshot_is_fetched_and_restored(&cluster);

    // All servers return on new addresses.
    cluster.run("callboard kv put kept 1; kubectl -n callboard delete pods --all");
    cluster.until("callboard kv get kept", "1");
    cluster.run(ROLLED_OUT);

    // The second time, servers return that have left.
    cluster.follow("--set replicas=5");
    cluster.until_count("status/peers", 5);
    for count in [1, 3] {
        cluster.run(&format!("{ROLLED_OUT}; {UPGRADE} --set replicas={count}"));
        cluster.until(PODS, &count.to_string());
        cluster.until_count("status/peers", count);
    }
    cluster.until("callboard kv get kept", "1");

    // No server waits for the others when all are to end.
    cluster.run("helm -n callboard uninstall callboard");
    cluster.until(PODS, "0");
}

fn ordinary_clients_verify_both_services(cluster: &Cluster) {
    let address = cluster.service_address("callboard");
    let get = |name: &str| {
        cluster.attempt(&format!(
            "curl -fsS --cacert cluster/consul-agent-ca.pem --resolve {name}:8501:{address} \
             https://{name}:8501/v1/status/leader"
        ))
    };

    for name in [
        "callboard",
        "callboard.callboard.svc",
        "callboard-server.callboard.svc.cluster.local",
        "callboard-server-0.callboard-server.callboard.svc",
    ] {
        get(name).unwrap();
    }
    assert!(
        get("callboard.other.svc")
            .unwrap_err()
            .contains("subject name")
    );
}

/// It is the one of the cluster's first moment, which may have no token yet.
fn a_scheduled_snapshot_is_fetched_and_restored(cluster: &Cluster) {
    let listed = cluster.follow("callboard snapshot list");
    let (before, _) = listed.split_once("\nFile").unwrap();
    let pod = before.lines().last().unwrap();
    cluster.follow_after(&format!("POD={pod}"), "callboard snapshot cat");

    cluster.run("callboard kv put later 1");
    cluster.follow("callboard snapshot restore");
    cluster.until(
        "callboard kv get later 2>&1 || true",
        "Error! No key exists at: later",
    );
}
