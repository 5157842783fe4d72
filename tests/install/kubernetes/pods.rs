//! The fragments: applications with the sidecar, from their login to their end.

use callboard_tests::wait;
use serde_json::{Value, json};

use callboard_tests::stored::LAST;

use super::cluster::{Cluster, LIMIT};
use super::edge;
use super::page::{LOGINS, PAGE, RELEASED, ROLLED_OUT, UPGRADE, block, git, manifest};
use crate::shell::Session;

/// Calls `web` from the virtual machine, with a request that cannot be repeated. After that many
/// seconds, `web` calls `users`.
const CALL: &str = "curl -fsS -m 60 -X POST http://127.0.0.1:9101/cgi-bin/call?";

#[test]
#[ignore = "cargo verify long kubernetes"]
fn long_pods_call_a_virtual_machine_and_are_replaced_without_a_lost_call() {
    let cluster = Cluster::start(4);
    cluster.install("control/packaging/chart", "");
    cluster.deploy_web();
    let _machine = virtual_machine(&cluster);
    cluster.until(&format!("{CALL}0"), "users");
    only_its_own_service_is_allowed(&cluster);
    the_sidecar_logs_in_at_consul_too(&cluster);

    let released = git(&["show", &format!("{RELEASED}:control/docs/kubernetes.md")]);
    // The cluster has only the images of this version.
    let released = released.replace(LAST.version, env!("CARGO_PKG_VERSION"));
    cluster.write("released.yaml", &manifest(&released, "Deployment"));
    cluster.loses_no_call(CALL, "users", "to the released fragment and back", || {
        for file in ["released.yaml", "web.yaml"] {
            cluster.run(&format!(
                "kubectl replace -f {file}; kubectl rollout status deployment/web"
            ));
            cluster.until_count(LOGINS, 2);
        }
    });
    cluster.loses_no_call(CALL, "users", "an upgrade of the chart", || {
        cluster.run(&format!(
            "{UPGRADE} --set config.log_json=true; {ROLLED_OUT}"
        ));
    });
    cluster.until_count("catalog/nodes", 3 + 2 + 1);

    let dns = cluster.service_address("callboard-dns").to_string();
    let forward = block(PAGE, "text", "forward").replace("10.96.0.53", &dns);
    cluster.write(
        "Corefile",
        &forward.replace(":53 {", ":1053 {\nbind 127.0.0.1"),
    );
    let _resolver = cluster.shell("coredns");
    cluster.until(
        "dig +short -p 1053 @127.0.0.1 web.service.consul | wc -l",
        "2",
    );
}

/// Step 5 of the page. The node plays the machine, and the Service's address that of a load
/// balancer.
fn virtual_machine(cluster: &Cluster) -> [Session; 2] {
    let api = cluster.service_address("callboard");
    cluster.follow_after(&format!("API={api}"), "-additional-ipaddress");
    cluster.until(
        "callboard kv put probe >/dev/null && echo written",
        "written",
    );
    cluster.follow("> users.token");

    cluster.run("mkdir users; echo users >users/index.html");
    let application = cluster.shell("busybox httpd -f -p 127.0.0.1:8080 -h users");
    let sidecar = cluster.shell(&format!(
        r#"
unset CALLBOARD_HTTP_ADDR CALLBOARD_HTTP_TOKEN_FILE CALLBOARD_TLS_SERVER_NAME
API={api}
ADDRESS=$(ip -json route get {api} | jq -r '.[0].prefsrc')
{}"#,
        block(PAGE, "sh", "--service users")
    ));
    [application, sidecar]
}

fn only_its_own_service_is_allowed(cluster: &Cluster) {
    let refusals = cluster.run(
        r#"
pod=$(kubectl get pods -o 'jsonpath={.items[0].metadata.name}')
address=$(kubectl get pod $pod -o jsonpath={.status.podIP})
kubectl create token web --bound-object-kind Pod --bound-object-name $pod >own.jwt
kubectl -n callboard create token default >other.jwt
echo invented >user.jwt
callboard-sidecar --auth-method kubernetes --bearer-token-file own.jwt --service users --port 1 --node ${pod}_shop --address $address 2>&1 || :
for file in other user; do
  callboard login -method kubernetes -bearer-token-file $file.jwt -token-sink-file sink 2>&1 || :
done
curl -s -X POST $address:9102/drain

# The settings of servers outside the cluster.
kubectl get configmap kube-root-ca.crt -o 'jsonpath={.data.ca\.crt}' >apiserver.crt
kubectl -n callboard create token callboard-server >reviewer.jwt
echo "https://$(kubectl -n default get service kubernetes -o jsonpath={.spec.clusterIP})" >apiserver
callboard acl auth-method create -name outside -type kubernetes -kubernetes-host $(cat apiserver) \
  -kubernetes-ca-cert @apiserver.crt -kubernetes-service-account-jwt $(cat reviewer.jwt)
callboard acl binding-rule create -method outside -bind-type service -bind-name '${serviceaccount.name}'
callboard login -method outside -bearer-token-file own.jwt -token-sink-file sink"#,
    );
    for refusal in [
        "'service:write' on \"users\"",
        "no binding rule",
        "not a valid token of a service account",
        "loopback",
    ] {
        assert!(refusals.contains(refusal), "{refusal}: {refusals}");
    }
}

/// Uses the files that [`only_its_own_service_is_allowed`] has written.
fn the_sidecar_logs_in_at_consul_too(cluster: &Cluster) {
    const CONSUL: &str = "
unset CALLBOARD_CACERT CALLBOARD_HTTP_TOKEN_FILE CALLBOARD_TLS_SERVER_NAME
export CALLBOARD_HTTP_ADDR=http://127.0.0.1:8500
ask() { curl -fsS -H 'X-Consul-Token: root' $CALLBOARD_HTTP_ADDR/v1/\"$@\"; }";
    let consul = callboard_tests::tools::CONSUL.program();
    let _consul = cluster.shell(&format!(
        r#"{} agent -dev -hcl 'acl {{ enabled = true default_policy = "deny" tokens {{ master = "root" }} }}' >consul.log"#,
        consul.display()
    ));
    cluster.until(
        &format!("{CONSUL}; ask acl/token/self | jq -r .SecretID"),
        "root",
    );

    let config = json!({
        "Host": cluster.run("cat apiserver"),
        "CACert": cluster.run("cat apiserver.crt"),
        "ServiceAccountJWT": cluster.run("cat reviewer.jwt"),
    });
    let method = json!({"Name": "pods", "Type": "kubernetes", "Config": config});
    let rule =
        json!({"AuthMethod": "pods", "BindType": "service", "BindName": "${serviceaccount.name}"});
    cluster.run(&format!(
        "{CONSUL}; ask acl/auth-method -X PUT -d '{method}'; ask acl/binding-rule -X PUT -d '{rule}'"
    ));

    let counts = format!(
        "{CONSUL}; echo $(ask acl/tokens?authmethod=pods | jq length) $(ask catalog/service/web | jq length)"
    );
    let flags = "--auth-method pods --bearer-token-file own.jwt --service web --port 1";
    let mut sidecar = cluster.shell(&format!("{CONSUL}; exec callboard-sidecar {flags}"));
    cluster.until(&counts, "1 1");
    sidecar.0.terminate();
    assert!(sidecar.0.wait(LIMIT).success());
    assert_eq!(cluster.run(&counts), "0 0");
}

#[test]
#[ignore = "cargo verify long kubernetes"]
fn long_the_fragments_survive_their_second_day_with_ipv6() {
    let cluster = Cluster::start(6);
    cluster.install("control/packaging/chart", "");
    cluster.deploy_web();
    cluster.run_job();
    cluster.until_count(LOGINS, 2);

    a_failed_start_leaves_no_token(&cluster);
    edge::deploy(&cluster);
    cluster.run(&format!("{UPGRADE} --set edge.enabled=false"));
    cluster.until_count(LOGINS, 2);

    // This pod calls `web`, and the annotation names its service.
    cluster.run(
        "kubectl create serviceaccount account
kubectl annotate serviceaccount account consul.hashicorp.com/service-name=worker
callboard intention create -allow worker web",
    );
    create_pod(&cluster, "worker", |spec| {
        spec["serviceAccountName"] = json!("account");
        spec["shareProcessNamespace"] = json!(true);
        spec["terminationGracePeriodSeconds"] = json!(120);
        spec["containers"][0]["command"] = json!(["sh", "-c", SLOW_WORKER]);
        spec["containers"][0]["livenessProbe"]["periodSeconds"] = json!(2);
        spec["initContainers"][0]["args"][4] = json!("--upstream=web=9101");
    });
    cluster.run("kubectl wait --for=condition=ready --timeout=2m pod/worker");
    cluster.until_count("health/service/worker?passing", 1);

    the_kubelet_restarts_only_an_application_that_fails(&cluster);
    a_restarted_sidecar_serves_from_its_cache(&cluster);
    a_slow_application_keeps_its_upstream(&cluster);
}

/// After SIGTERM, it calls its upstream for longer than the sidecar's drain time.
const SLOW_WORKER: &str = "
finish() {
  for second in 10 20 30 40; do sleep 10; wget -q -O - http://127.0.0.1:9101/health; done
  exit
}
trap finish TERM
httpd -f -p 127.0.0.1:8080 -h /www &
wait";
const RESTARTS: &str = "kubectl get pod worker -o \
    'jsonpath={.status.containerStatuses[0].restartCount} {.status.initContainerStatuses[0].restartCount}'";

/// Creates a pod from the template of the page's Deployment.
fn create_pod(cluster: &Cluster, name: &str, change: impl FnOnce(&mut Value)) {
    let template = cluster.run("kubectl get deployment web -o jsonpath={.spec.template.spec}");
    let mut spec = serde_json::from_str(&template).unwrap();
    change(&mut spec);

    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
    cluster.write("pod.json", &pod.to_string());
    cluster.run("kubectl create -f pod.json");
}

fn a_failed_start_leaves_no_token(cluster: &Cluster) {
    create_pod(cluster, "impostor", |spec| {
        spec["initContainers"][0]["args"][1] = json!("--service=users");
    });
    let restarted =
        "kubectl get pod impostor -o json | jq '.status.initContainerStatuses[0].restartCount > 0'";
    cluster.until(restarted, "true");

    cluster.run("kubectl delete pod impostor");
    cluster.until_count(LOGINS, 2);
}

fn the_kubelet_restarts_only_an_application_that_fails(cluster: &Cluster) {
    let pod = cluster.run("kubectl get pods -l app=web -o 'jsonpath={.items[0].metadata.name}'");
    let live = format!(
        "kubectl exec {pod} -c web -- wget -q -O - 'http://127.0.0.1:9102/live?application'"
    );
    assert_eq!(cluster.run(&live), "live");

    create_pod(cluster, "failing", |spec| {
        spec["containers"][0]["livenessProbe"]["periodSeconds"] = json!(1);
    });
    cluster.run(
        "kubectl wait --for=condition=ready --timeout=2m pod/failing
kubectl exec failing -c web -- rm /www/health",
    );
    cluster.until(&RESTARTS.replace("worker", "failing"), "1 0");
    cluster.run(
        "kubectl wait --for=condition=ready --timeout=2m pod/failing; kubectl delete pod failing",
    );
    assert_eq!(cluster.run(RESTARTS), "0 0");
}

fn a_restarted_sidecar_serves_from_its_cache(cluster: &Cluster) {
    let scale = "kubectl -n callboard scale statefulset callboard-server --replicas";
    cluster.run(&format!("{scale} 0"));
    cluster.until("kubectl -n callboard get pods -o name | wc -l", "0");

    // The pod's own process namespace has no other sidecar.
    cluster.run("kubectl exec worker -c web -- sh -c 'kill -9 $(pidof callboard-sidecar)'");
    cluster.until(RESTARTS, "0 1");
    cluster.until(
        "kubectl exec worker -c web -- wget -q -O - http://127.0.0.1:9101/health",
        "healthy",
    );

    cluster.run(&format!("{scale} 3; {ROLLED_OUT}"));
    cluster.until_count("health/service/worker?passing", 1);
}

fn a_slow_application_keeps_its_upstream(cluster: &Cluster) {
    let mut log = cluster.shell("kubectl logs --follow worker -c web >worker.log");
    cluster.run("kubectl delete pod worker");
    wait::until_true("the end of the log", LIMIT, || !log.0.is_alive());

    assert_eq!(cluster.run("cat worker.log"), ["healthy"; 4].join("\n"));
    cluster.until_count("catalog/service/worker", 0);
}
