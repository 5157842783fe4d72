//! The edge: its routes, its TLS, and what it does not let a client from outside do.

mod calls;
mod compression;
mod idle;
mod limits;
mod load_balancer;
mod routes;
mod tls;
mod untrusted;

use std::net::SocketAddr;

use callboard::balance::Endpoint;
use callboard::watch::Catalog;
use callboard_sidecar::{Config, Source};
use tokio::net::{TcpSocket, TcpStream};

use crate::common::{Raw, Sidecar, ask, status};

/// Starts an edge on a free port. `settings` continue its table `edge`.
pub(crate) async fn start(settings: &str, services: Vec<(&str, Vec<Endpoint>)>) -> Sidecar {
    let text = format!("timeouts.settle = '0s'\n[edge]\nlisten = 0\n{settings}");
    let config = Config::from_toml(&text).unwrap();
    Sidecar::start(config, Source::Fixed(Catalog::fixed(services))).await
}

pub(crate) fn port(edge: &Sidecar, name: &str) -> SocketAddr {
    edge.addresses.edge[name].tcp().unwrap()
}

/// Sends a request to the plain port, and returns the status and the body.
async fn send(edge: &Sidecar, line: &str, headers: &str) -> (u16, String) {
    let request = format!("{line} HTTP/1.1\r\n{headers}\r\n\r\n");
    let (head, body) = ask(port(edge, "http"), &request).await;
    (status(&head), body)
}

/// Connects as another client, from the address 127.0.0.`number`.
async fn connect_from(number: u8, to: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, number], 0).into()).unwrap();
    socket.connect(to).await.unwrap()
}

/// GETs a path as the client 127.0.0.`number`, and returns the status.
async fn get_from(number: u8, edge: &Sidecar, path: &str) -> u16 {
    let mut client = Raw::from(connect_from(number, port(edge, "http")).await);
    let request = format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n");
    client.write(&request).await;
    status(&client.answer().await.0)
}
