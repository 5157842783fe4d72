//! A fleet of gRPC clients: how long until all have their endpoints after the start, what a client
//! costs, and how long until all know that a host with an instance of every service has failed.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bytes::{Buf as _, Bytes, BytesMut};
use h2::{RecvStream, SendStream};
use http::Request;
use prost::Message;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::client::Connection;
use crate::node::Node;
use crate::table::{Aim, Table};

const CLIENTS: usize = 5000;
const SERVICES: usize = 1000;
/// The services that one client calls.
const CALLED: usize = 5;
const INSTANCES: usize = 10;
const PATH: &str =
    "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";
const TYPES: [&str; 4] = [
    "type.googleapis.com/envoy.config.listener.v3.Listener",
    "type.googleapis.com/envoy.config.route.v3.RouteConfiguration",
    "type.googleapis.com/envoy.config.cluster.v3.Cluster",
    ENDPOINTS,
];
const ENDPOINTS: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";

#[derive(Clone, PartialEq, Message)]
struct Ask {
    #[prost(string, repeated, tag = "3")]
    names: Vec<String>,
    #[prost(string, tag = "4")]
    kind: String,
    #[prost(string, tag = "5")]
    nonce: String,
}

#[derive(Clone, PartialEq, Message)]
struct Answer {
    #[prost(bytes = "bytes", repeated, tag = "2")]
    resources: Vec<Bytes>,
    #[prost(string, tag = "4")]
    kind: String,
    #[prost(string, tag = "5")]
    nonce: String,
}

/// The stream of one client.
struct Client {
    asks: SendStream<Bytes>,
    answers: RecvStream,
    buffer: BytesMut,
    names: Vec<String>,
}

impl Client {
    async fn open(node: &Node, number: usize) -> Result<Client> {
        let stream = TcpStream::connect(node.grpc).await?;
        stream.set_nodelay(true)?;
        let (requests, connection) = h2::client::handshake(stream).await?;
        tokio::spawn(connection);
        let request = Request::post(format!("http://{}{PATH}", node.grpc))
            .header("content-type", "application/grpc");
        let request = request.header("te", "trailers").body(())?;
        let (response, asks) = requests.ready().await?.send_request(request, false)?;
        let names = (0..CALLED)
            .map(|place| format!("service-{}", (number * CALLED + place * 7) % SERVICES))
            .collect();
        let answers = response.await?.into_body();
        Ok(Client {
            asks,
            answers,
            buffer: BytesMut::new(),
            names,
        })
    }

    /// Asks for all resources at once, as after a reconnect.
    fn start(&mut self) -> Result<()> {
        TYPES.iter().try_for_each(|kind| self.ask(kind, ""))
    }

    fn ask(&mut self, kind: &str, nonce: &str) -> Result<()> {
        let is_target = kind.ends_with("Cluster") || kind == ENDPOINTS;
        let name = |service: &String| {
            if is_target {
                format!("{service}/{service}.default.default.dc1")
            } else {
                service.clone()
            }
        };
        let names = self.names.iter().map(name).collect();
        let ask = Ask {
            names,
            kind: kind.to_owned(),
            nonce: nonce.to_owned(),
        }
        .encode_to_vec();
        let mut frame = vec![0];
        frame.extend(u32::try_from(ask.len())?.to_be_bytes());
        frame.extend(ask);
        Ok(self.asks.send_data(frame.into(), false)?)
    }

    /// Reads and acknowledges responses until one with endpoints. Returns the size of that
    /// response.
    async fn endpoints(&mut self) -> Result<usize> {
        loop {
            while let Some(length) = self
                .buffer
                .get(1..5)
                .map(|mut length| length.get_u32() as usize)
                && self.buffer.len() >= length + 5
            {
                let message = self.buffer.split_to(length + 5).freeze().slice(5..);
                let answer = Answer::decode(message)?;
                self.ask(&answer.kind.clone(), &answer.nonce)?;
                if answer.kind == ENDPOINTS {
                    ensure!(
                        answer.resources.len() == CALLED,
                        "{} services changed",
                        answer.resources.len()
                    );
                    return Ok(length);
                }
            }
            let data = self
                .answers
                .data()
                .await
                .context("the node ended the stream")??;
            self.answers.flow_control().release_capacity(data.len())?;
            self.buffer.extend_from_slice(&data);
        }
    }
}

pub(crate) async fn measure(table: &mut Table) -> Result<()> {
    let node = Node::start().await?;
    let mut writer = Connection::open(node.http).await?;
    for service in 0..SERVICES {
        for instance in 0..INSTANCES {
            let body = format!(
                r#"{{"Node": "host-{instance}", "Address": "10.0.0.{instance}",
                    "Service": {{"ID": "service-{service}", "Service": "service-{service}", "Port": {}}}}}"#,
                1000 + service
            );
            ensure!(
                writer.put("/v1/catalog/register", &body).await?.status == 200,
                "registering failed"
            );
        }
    }
    let before = memory(node.pid())?;
    let begun = Instant::now();
    let mut opened = JoinSet::new();
    let mut clients = Vec::with_capacity(CLIENTS);
    for number in 0..CLIENTS {
        let mut client = Client::open(&node, number).await?;
        client.start()?;
        opened.spawn(ready(client));
    }
    while let Some(client) = opened.join_next().await {
        clients.push(client??.0);
    }
    let name = format!("{CLIENTS} gRPC clients, {CALLED} of {SERVICES} services each");
    table.add(
        format!("{name}: all ready"),
        "s",
        vec![begun.elapsed().as_secs_f64()],
        Aim::AtMost(5.0),
    );
    let each = (memory(node.pid())? - before) / CLIENTS as f64;
    table.add(
        format!("{name}: memory of the node for each"),
        "KB",
        vec![each],
        Aim::AtMost(60.0),
    );

    // A change would arrive in two parts if it came together with the last acknowledgements.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let failed = r#"{"Node": "host-0", "Address": "10.0.0.0", "Check": {"CheckID": "alive", "Name": "alive", "Status": "critical"}}"#;
    let begun = Instant::now();
    ensure!(
        writer.put("/v1/catalog/register", failed).await?.status == 200,
        "registering failed"
    );
    for client in clients {
        opened.spawn(ready(client));
    }
    let mut bytes = 0;
    while let Some(client) = opened.join_next().await {
        bytes += client??.1;
    }
    table.add(
        format!("{name}: all know a failed host"),
        "s",
        vec![begun.elapsed().as_secs_f64()],
        Aim::AtMost(2.0),
    );
    table.add(
        format!("{name}: size of that change"),
        "B",
        vec![bytes as f64 / CLIENTS as f64],
        Aim::None,
    );
    Ok(())
}

async fn ready(mut client: Client) -> Result<(Client, usize)> {
    let size = client.endpoints().await?;
    Ok((client, size))
}

/// The private memory of a process, in KB.
fn memory(pid: u32) -> Result<f64> {
    Ok(callboard_tests::usage::resident(pid)?.own as f64 / 1024.0)
}
