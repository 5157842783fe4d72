//! Instances that are registered with a host name, as xDS clients get them.

use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use serde_json::json;

use crate::xds_stream::XdsStream;

#[test]
fn the_first_endpoints_have_the_address_of_a_host_name() {
    let node = Node::dev_with(&["-grpc-port", &free_port().to_string()]);
    for (name, address) in [("named", "localhost"), ("numbered", "192.0.2.1")] {
        let row =
            json!({"Node": name, "Address": address, "Service": {"Service": "web", "Port": 80}});
        node.http.put_json("/v1/catalog/register", &row);
    }

    let mut stream = XdsStream::open(node.http, "").unwrap();
    let endpoints = stream.response().unwrap();
    assert!(
        endpoints.contains("127.0.0.1") && endpoints.contains("192.0.2.1"),
        "{endpoints}"
    );
}
