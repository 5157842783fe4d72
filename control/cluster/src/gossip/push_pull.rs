//! Requests between two members over TCP: exchange of whole member lists (push/pull), keyring
//! operations, and datagrams that UDP does not deliver.
//!
//! A connection carries one request and one response, each a length and a message encrypted as
//! datagrams are. foca sends a new member only a few members per packet; the exchange gives both
//! sides the whole list at once.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::broadcast::TimedBroadcast;
use super::keyring::Keyring;
use super::member_info::MemberInfo;
use super::member_list::MemberRow;
use super::statement::Statements;

/// The first byte of every message: the format version.
const FORMAT: u8 = 2;
/// The longest message, in bytes: room for about 50,000 members.
const MESSAGE_MAX: usize = 16 << 20;
/// How long a request and its response may take together.
const EXCHANGE_MAX: Duration = Duration::from_secs(5);

/// A member closes the connection when it cannot read the request.
const NO_ANSWER: &str = "the other node closed the connection without a response; check that \
                         `encrypt` is the same on both";

/// Only a holder of a key may list or change keys, even while other gossip is accepted without
/// encryption.
const NOT_ENCRYPTED: &str = "keyring operations must be encrypted with a gossip key";

/// How [`Response::Refused`] begins for a node with the identity of a running member.
pub(super) const DUPLICATE_IDENTITY: &str = "the identity of this node";

/// A node's view of the cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ClusterState {
    /// The node that sends it.
    pub(super) sender: MemberInfo,
    /// The state of foca.
    pub(super) members: Vec<foca::Member<MemberInfo>>,
    /// The member list, which tells members that left from those that failed.
    pub(super) rows: Vec<MemberRow>,
    /// The highest Lamport time.
    pub(super) time: u64,
    /// The last user events, which the receiver may have missed.
    pub(super) events: Vec<TimedBroadcast>,
}

/// An operation on a keyring.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyOperation {
    /// Lists the keys.
    List,
    /// Adds a key.
    Install,
    /// Makes an installed key the primary one, which encrypts.
    Use,
    /// Removes a key.
    Remove,
}

/// A request to another member.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Request {
    /// Merge this state, and return yours.
    PushPull(Box<ClusterState>),
    /// Apply this operation to your keyring.
    Keys {
        operation: KeyOperation,
        key: String,
    },
    /// Receive this datagram.
    Datagram(Vec<u8>),
}

/// The response to a request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Response {
    /// The state after the merge.
    State(Box<ClusterState>),
    /// The keys after the operation, the primary one first.
    Keys(Vec<String>),
    /// The request failed, with the reason.
    Refused(String),
    /// The datagram has been received.
    Received,
}

/// What a message contains, as far as that decides how it is sent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    Members,
    Keys,
    Datagram,
}

impl Request {
    fn content(&self) -> Content {
        match self {
            Request::PushPull(_) => Content::Members,
            Request::Keys { .. } => Content::Keys,
            Request::Datagram(_) => Content::Datagram,
        }
    }
}

impl Response {
    fn content(&self) -> Content {
        match self {
            Response::State(_) | Response::Refused(_) => Content::Members,
            Response::Keys(_) => Content::Keys,
            Response::Received => Content::Datagram,
        }
    }
}

/// Sends a request to a member.
pub(super) async fn send<S: AsyncRead + AsyncWrite + Unpin>(
    keyring: &Keyring,
    statements: &Statements,
    connecting: impl Future<Output = io::Result<S>>,
    request: &Request,
) -> io::Result<Response> {
    let exchange = async {
        let mut stream = connecting.await?;
        write(keyring, statements, &mut stream, request, request.content()).await?;
        let response = read(&mut stream)
            .await
            .map_err(|error| match error.kind() {
                io::ErrorKind::UnexpectedEof => io::Error::new(error.kind(), NO_ANSWER),
                _ => error,
            })?;
        decode(keyring, statements, &response)
    };
    within_limit(exchange).await
}

/// Responds to the request of one connection.
pub(super) async fn serve<F: Future<Output = Response>>(
    keyring: &Arc<Keyring>,
    statements: &Statements,
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    answer: impl FnOnce(Request) -> F,
) -> io::Result<()> {
    let exchange = async {
        let message = read(&mut stream).await?;
        let response = match decode(keyring, statements, &message)? {
            Request::Keys { .. } if keyring.is_encrypting() && !Keyring::is_encrypted(&message) => {
                Response::Refused(NOT_ENCRYPTED.to_owned())
            }
            request => answer(request).await,
        };
        write(
            keyring,
            statements,
            &mut stream,
            &response,
            response.content(),
        )
        .await?;
        stream.shutdown().await
    };
    within_limit(exchange).await
}

async fn within_limit<T>(exchange: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    match tokio::time::timeout(EXCHANGE_MAX, exchange).await {
        Ok(result) => result,
        Err(_) => Err(io::Error::new(
            io::ErrorKind::TimedOut,
            format!("no response within {EXCHANGE_MAX:?}"),
        )),
    }
}

async fn write(
    keyring: &Keyring,
    statements: &Statements,
    stream: &mut (impl AsyncWrite + Unpin),
    message: &impl Serialize,
    content: Content,
) -> io::Result<()> {
    let mut plain = postcard::to_extend(message, vec![FORMAT]).map_err(io::Error::other)?;
    // Datagrams are frequent, and a large cluster has many statements.
    plain.extend(match content {
        Content::Datagram => statements.encode_own(),
        Content::Members | Content::Keys => statements.encode(),
    });
    let sealed = if content == Content::Keys {
        keyring.encrypt_secret(&plain)
    } else {
        keyring.encrypt(&plain)
    };
    let length = u32::try_from(sealed.len())
        .ok()
        .filter(|_| sealed.len() <= MESSAGE_MAX);
    let length = length
        .ok_or_else(|| io::Error::other(format!("the message exceeds {MESSAGE_MAX} bytes")))?;
    stream.write_all(&length.to_be_bytes()).await?;
    stream.write_all(&sealed).await
}

async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let invalid = |text: &str| io::Error::new(io::ErrorKind::InvalidData, text.to_owned());
    let length = stream.read_u32().await? as usize;
    if length > MESSAGE_MAX {
        return Err(invalid("the message is too long"));
    }
    // The buffer grows with the received bytes, not with the announced length.
    let mut sealed = Vec::new();
    stream.take(length as u64).read_to_end(&mut sealed).await?;
    if sealed.len() < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(sealed)
}

/// Decrypts and decodes a message, and records the statements that follow it.
pub(super) fn decode<T: DeserializeOwned>(
    keyring: &Keyring,
    statements: &Statements,
    sealed: &[u8],
) -> io::Result<T> {
    let invalid = |text: &str| io::Error::new(io::ErrorKind::InvalidData, text.to_owned());
    let plain = keyring.decrypt(sealed).ok_or_else(|| {
        invalid(
            "the message is not encrypted with a key of this node; check that `encrypt` is the \
             same on both nodes",
        )
    })?;
    match plain.split_first() {
        Some((&FORMAT, rest)) => {
            let (message, rest) = postcard::take_from_bytes(rest)
                .map_err(|_malformed| invalid("the message is malformed"))?;
            statements.receive(rest);
            Ok(message)
        }
        _ => Err(invalid("the message has an unknown format version")),
    }
}
