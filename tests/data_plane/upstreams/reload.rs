//! A reload applies whole or not at all.

use std::net::{SocketAddr, TcpListener, TcpStream};

use callboard_tests::node::Node;
use callboard_tests::port::free_port;

use super::stage::{Sidecar, by_http, instance};

#[test]
fn a_refused_reload_changes_nothing() {
    let node = Node::dev();
    instance(&node, "web", "one", &[]);
    let general = "threads = 2\nservice = { name = 'app', port = 8080 }";
    let sidecar = Sidecar::start(&node, &format!("{general}\nupstreams = ['web=0']")).ready();
    let before = sidecar.admin().get("/config").json();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let new = free_port();
    for refused in [
        "{ service = 'other', listen = 0, calls.mesh = true }".to_owned(),
        format!("'other={}'", taken.local_addr().unwrap()),
        format!("'other={new}'"),
        "'other=0,filter=Service.Colour == red'".to_owned(),
        r#""a\nb=0""#.to_owned(),
    ] {
        let settings =
            format!("{general}\ntimeouts.connect = '9s'\nupstreams = ['first={new}', {refused}]");
        sidecar.reload(&settings, "keeping the earlier ones");
        assert_eq!(by_http(sidecar.port("web"), "/"), "one", "{refused}");
        assert!(TcpStream::connect(("127.0.0.1", new)).is_err(), "{refused}");
        assert_eq!(sidecar.admin().get("/config").json(), before);
        assert_eq!(
            sidecar.admin().get("/upstreams").json()[0]["service"],
            "web"
        );
    }
}

#[test]
fn two_upstreams_swap_their_ports() {
    let node = Node::dev();
    instance(&node, "a", "one", &[]);
    instance(&node, "b", "two", &[]);
    let [first, second] =
        [free_port(), free_port()].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let sidecar =
        Sidecar::start(&node, &format!("upstreams = ['a={first}', 'b={second}']")).ready();
    sidecar.reload(
        &format!("upstreams = ['a={second}', 'b={first}']"),
        "new settings",
    );
    assert_eq!([by_http(first, "/"), by_http(second, "/")], ["two", "one"]);
}
