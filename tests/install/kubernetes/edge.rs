//! The chart's edge: browsers reach the page's application through its Service.

use std::net::SocketAddr;

use super::cluster::Cluster;
use super::page::{LOGINS, ROLLED_OUT, UPGRADE};

/// Writes a new certificate for the page's commands. Clients trust it beside the earlier ones.
const ISSUE: &str = "
openssl req -x509 -newkey rsa:2048 -nodes -keyout shop-key.pem -out shop.pem \
  -subj /CN=shop-$RANDOM -addext subjectAltName=DNS:shop.example.com
cat shop.pem >>trusted.pem";
const EDGE_ROLLED_OUT: &str = "kubectl -n callboard rollout status deployment/callboard-edge";
const PODS: &str = "kubectl -n callboard get pods -l app.kubernetes.io/name=callboard-edge -o json";
/// Its query is the time that the request takes.
const FORWARDED: &str = "https://shop.example.com/cgi-bin/forwarded?";

const ENTRY: &str = r#"
Kind = "ingress-gateway"
Name = "edge"
Listeners = [{
  Port     = 443
  Protocol = "http"
  TLS      = { Enabled = true }
  Services = [{ Name = "web", Hosts = ["shop.example.com"], ResponseHeaders = { Set = { from = "entry" } } }]
}]
"#;
const ENTRY_VALUES: &str = "edge: {routes: [], extraPorts: [{name: https, port: 443}]}";

#[test]
#[ignore = "cargo verify long kubernetes"]
fn long_the_edge_gets_new_pods_certificates_and_routes_without_a_lost_request() {
    let cluster = Cluster::start(4);
    cluster.install("control/packaging/chart", "");
    cluster.deploy_web();
    let curl = deploy(&cluster);

    let redirect = format!("{curl} -w '%{{redirect_url}}' -o /dev/null http://shop.example.com/a");
    assert_eq!(cluster.run(&redirect), "https://shop.example.com/a");

    // A POST is not repeated.
    let call = format!("{curl} -X POST {FORWARDED}");
    cluster.loses_no_call(&call, "https:443", "changes of the edge", || {
        a_renewed_secret_is_followed(&cluster);

        cluster.write("entry.hcl", ENTRY);
        cluster.write("entry.yaml", ENTRY_VALUES);
        cluster.run(&format!(
            "callboard config write entry.hcl; {UPGRADE} -f entry.yaml; {EDGE_ROLLED_OUT}"
        ));
        cluster.until(&format!("{PODS} | jq '.items | length'"), "2");
        cluster.until_count(LOGINS, 2 + 2);

        a_rollout_waits_for_the_servers(&cluster);
    });

    let head = cluster.run(&format!("{curl} -i https://shop.example.com/health"));
    assert!(head.contains("from: entry"), "{head}");
}

/// Follows the page until `web` responds. Returns a curl that connects to the edge's Service.
pub(super) fn deploy(cluster: &Cluster) -> String {
    cluster.run(ISSUE);
    cluster.follow("-bind-name edge");
    cluster.follow("edge.enabled=true");

    let mut curl = "curl -fsS -m 60 --cacert trusted.pem".to_owned();
    let service = cluster.service_address("callboard-edge");
    for port in [80, 443] {
        let address = SocketAddr::new(service, port);
        curl = format!("{curl} --connect-to ':{port}:{address}'");
    }
    cluster.until(&format!("{curl} -m 5 {FORWARDED}0"), "https:443");
    curl
}

fn a_renewed_secret_is_followed(cluster: &Cluster) {
    let processes = format!("{PODS} | jq '.items[].status.containerStatuses[].containerID'");
    let before = cluster.run(&processes);

    cluster.run(ISSUE);
    cluster.follow("kubectl replace");
    // This client trusts only the new certificate.
    let at_each_pod = format!(
        "for address in $({PODS} | jq -r '.items[].status.podIP'); do
  curl -fsS -m 5 --cacert shop.pem --resolve shop.example.com:443:$address https://shop.example.com/health
done"
    );
    cluster.until(&at_each_pod, "healthy\nhealthy");
    assert_eq!(cluster.run(&processes), before);
}

/// A new pod knows no instance then, and would fail every request.
fn a_rollout_waits_for_the_servers(cluster: &Cluster) {
    let scale = "kubectl -n callboard scale statefulset callboard-server --replicas";
    let servers = "kubectl -n callboard get pods -l app.kubernetes.io/name=callboard -o name";
    cluster.run(&format!("{scale} 0"));
    cluster.until(&format!("{servers} | wc -l"), "0");

    cluster.run("kubectl -n callboard rollout restart deployment/callboard-edge");
    let waiting = format!(
        r#"
address=$({PODS} | jq -r '.items | max_by(.metadata.creationTimestamp) | .status.podIP')
curl -sS -m 5 $address:9102/ready | grep -o '^waiting for the certificate'"#
    );
    cluster.until(&waiting, "waiting for the certificate");

    cluster.run(&format!("{scale} 3; {ROLLED_OUT}; {EDGE_ROLLED_OUT}"));
    cluster.until(&format!("{PODS} | jq '.items | length'"), "2");
}
