//! Queries a DNS server as a client does, for `doctor`.

use std::net::SocketAddr;
use std::time::Duration;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::net::{UdpSocket, lookup_host};

/// The timeout for a response.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// The DNS server's response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "DnsReply")]
pub enum Reply {
    /// The number of addresses returned.
    Addresses(usize),
    /// The name of the response code.
    Refused(String),
}

/// Asks a server for the addresses of a name.
///
/// # Errors
/// The reason, if there is no response.
pub async fn ask(host: &str, port: u16, name: &str) -> Result<Reply, String> {
    let exchange = tokio::time::timeout(ANSWER_MAX, exchange(host, port, name));
    exchange
        .await
        .unwrap_or_else(|_| Err(format!("no response within {}s", ANSWER_MAX.as_secs())))
}

async fn exchange(host: &str, port: u16, name: &str) -> Result<Reply, String> {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let found = lookup_host((host, port))
        .await
        .map_err(|error| error.to_string())?
        .next();
    let server = found.ok_or_else(|| format!("{host} has no address"))?;

    let mut question = Message::query();
    question.add_query(Query::query(
        Name::from_ascii(name).map_err(|error| error.to_string())?,
        RecordType::A,
    ));
    let bytes = question.to_vec().map_err(|error| error.to_string())?;

    let reply = send(server, &bytes)
        .await
        .map_err(|error| error.to_string())?;
    let reply =
        Message::from_vec(&reply).map_err(|error| format!("malformed response: {error}"))?;
    Ok(match reply.metadata.response_code {
        ResponseCode::NoError => Reply::Addresses(reply.answers.len()),
        code => Reply::Refused(code.to_string()),
    })
}

async fn send(server: SocketAddr, question: &[u8]) -> std::io::Result<Vec<u8>> {
    let own = if server.is_ipv4() {
        "0.0.0.0:0"
    } else {
        "[::]:0"
    };
    let socket = UdpSocket::bind(own).await?;
    socket.connect(server).await?;
    socket.send(question).await?;
    let mut reply = vec![0; 4096];
    let length = socket.recv(&mut reply).await?;
    reply.truncate(length);
    Ok(reply)
}
