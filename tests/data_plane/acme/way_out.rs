//! An edge reaches its CA wherever curl does.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::thread;
use std::time::Duration;

use callboard_tests::needs;
use callboard_tests::node::Node;
use socket2::{Domain, Socket, Type};

use super::edge::{self, Edge};
use super::pebble::{self, NAME, Pebble};
use super::{SIX_DAYS, start_web};

/// Serves each connection in a thread of its own, until the test ends.
fn serve(listener: TcpListener, port: u16, each: fn(&TcpStream, u16) -> std::io::Result<()>) {
    thread::spawn(move || {
        for client in listener.incoming() {
            thread::spawn(move || each(&client?, port));
        }
    });
}

fn pass(client: &TcpStream, port: u16) -> std::io::Result<()> {
    pebble::join(client, &pebble::connect(port)?)
}

/// A proxy that knows only the CA, and only one user.
fn tunnel(mut client: &TcpStream, port: u16) -> std::io::Result<()> {
    let lines = BufReader::new(client).lines().map_while(Result::ok);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty())).join("\n");
    if !head.starts_with(&format!("CONNECT {NAME}:443 ")) || !head.contains("Basic YTpi") {
        return client.write_all(b"HTTP/1.1 403 Forbidden\r\n\r\n");
    }
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
    pass(client, port)
}

#[test]
#[ignore = "needs Pebble: cargo verify"]
fn the_ca_is_reached_through_the_proxy_of_the_environment() {
    let node = Node::dev();
    let _web = start_web(node.http);
    let mut pebble = Pebble::start(SIX_DAYS);
    pebble.url = format!("https://{NAME}/dir");
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();

    let mut command = edge::command(node.http.address, &pebble);
    command.env(
        "HTTPS_PROXY",
        format!("http://a:b@{}", proxy.local_addr().unwrap()),
    );
    serve(proxy, pebble.port, tunnel);
    let edge = Edge::start_with(command, &[]);
    pebble.door.lead_to(edge.http);
    edge.until_served("shop.test", &pebble);
}

#[test]
#[ignore = "needs Pebble, and root for namespaces: cargo verify"]
fn the_ca_is_reached_at_its_second_address_when_the_first_is_silent() {
    needs::root();
    let node = Node::dev();
    let _web = start_web(node.http);
    let mut pebble = Pebble::start(SIX_DAYS);
    let second = TcpListener::bind("127.0.0.3:0").unwrap();
    let port = second.local_addr().unwrap().port();
    serve(second, pebble.port, pass);
    pebble.url = format!("https://{NAME}:{port}/dir");

    // A listener whose queue is full drops further connections without a word.
    let first = SocketAddr::from(([127, 0, 0, 2], port));
    let silent = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    silent.bind(&first.into()).unwrap();
    silent.listen(0).unwrap();
    let attempts = (0..8).map(|_| TcpStream::connect_timeout(&first, Duration::from_millis(300)));
    let queued = Vec::from_iter(attempts.map_while(Result::ok));
    assert!(queued.len() < 8);

    // Only the edge sees this file.
    let hosts = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&hosts, format!("127.0.0.2 {NAME}\n127.0.0.3 {NAME}\n")).unwrap();
    let inner = edge::command(node.http.address, &pebble);
    let mut command = Command::new(needs::program("unshare"));
    command.args([
        "--mount",
        "sh",
        "-c",
        r#"mount --bind "$0" /etc/hosts && exec "$@""#,
    ]);
    command
        .arg(hosts.path())
        .arg(inner.get_program())
        .args(inner.get_args());
    command.env("RESOLV_MULTI", "on").env("NO_PROXY", NAME);

    let edge = Edge::start_with(command, &[]);
    pebble.door.lead_to(edge.http);
    edge.until_served("shop.test", &pebble);
}
