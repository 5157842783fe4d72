//! Connections between nodes that have a gossip key and no certificates: mutual TLS with the
//! identity of a key that both have.
//!
//! A node without a key uses no TLS. A node that also accepts plaintext tries its keys first, so
//! that it reaches both kinds while a cluster changes from one to the other.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use rustls::server::Acceptor;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio_rustls::{LazyConfigAcceptor, TlsConnector};

use super::key_identity::KeyIdentity;
use super::keyring::Keyring;
use crate::sockets::{Dialer, Stream};

/// The first byte of a TLS handshake.
const HANDSHAKE: u8 = 0x16;
/// How long the connections of a removed key last, so that the writes in flight get their response.
const REMOVED_KEY_GRACE: Duration = Duration::from_secs(10);
/// The start of the error when no key gets through.
pub(super) const NO_COMMON_KEY: &str = "it accepts no gossip key of this node";

impl Keyring {
    /// Connects to another node with the first key that it has too. The caller limits the time.
    pub(crate) async fn connect(
        &self,
        dialer: &dyn Dialer,
        to: SocketAddr,
    ) -> io::Result<Box<dyn Stream>> {
        let mut refusal = None;
        for identity in self.identities() {
            let stream = dialer.connect(to).await?;
            let connector = TlsConnector::from(identity.client.clone());
            match connector.connect(identity.name.clone(), stream).await {
                Ok(stream) => return Ok(Box::new(UntilRemoved { stream, identity })),
                Err(error) => refusal = Some(error),
            }
        }

        match refusal {
            Some(error) if !self.allows_plain_connections() => {
                Err(io::Error::other(format!("{NO_COMMON_KEY}: {error}")))
            }
            _ => dialer.connect(to).await,
        }
    }

    /// Has a caller prove a key. The time is not limited here.
    pub(crate) async fn accept(&self, stream: Box<dyn Stream>) -> io::Result<Box<dyn Stream>> {
        if !self.is_encrypting() {
            return Ok(stream);
        }

        let mut stream = BufReader::with_capacity(1, stream);
        match stream.fill_buf().await?.first() {
            None => return Err(io::ErrorKind::UnexpectedEof.into()),
            Some(&HANDSHAKE) => {}
            Some(_) if self.allows_plain_connections() => return Ok(Box::new(stream)),
            Some(_) => {
                return Err(io::Error::other(
                    "the caller does not use the gossip key; during an upgrade, set insecure",
                ));
            }
        }

        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let identity = {
            let hello = start.client_hello();
            let mut identities = self.identities().into_iter();
            identities.find(|it| hello.server_name() == Some(&it.name.to_str()))
        };
        let identity = identity
            .ok_or_else(|| io::Error::other("the caller has no gossip key of this node"))?;

        let stream = start.into_stream(identity.server.clone()).await?;
        Ok(Box::new(UntilRemoved { stream, identity }))
    }
}

/// A connection that fails once its key is removed, because that key may have leaked.
struct UntilRemoved<S> {
    stream: S,
    identity: Arc<KeyIdentity>,
}

impl<S: Unpin> UntilRemoved<S> {
    fn usable(&mut self) -> io::Result<Pin<&mut S>> {
        let removed_at = self.identity.removed_at.get();
        if removed_at.is_some_and(|at| at.elapsed() > REMOVED_KEY_GRACE) {
            let reason = "the gossip key of the connection was removed";
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason));
        }
        Ok(Pin::new(&mut self.stream))
    }
}

impl<S: Stream> AsyncRead for UntilRemoved<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.usable()?.poll_read(context, into)
    }
}

impl<S: Stream> AsyncWrite for UntilRemoved<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.usable()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.usable()?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;
    use crate::gossip::KeyringOptions;
    use crate::sockets::{Listener, TcpDialer};

    fn key(number: u8) -> String {
        STANDARD.encode([number; 32])
    }

    fn keyring(keys: &[u8], insecure: bool) -> Arc<Keyring> {
        let keys: Vec<String> = keys.iter().copied().map(key).collect();
        let options = KeyringOptions {
            key: keys.first().map(String::as_str),
            insecure,
            ..KeyringOptions::default()
        };
        let keyring = Keyring::open(options).unwrap();
        for key in &keys {
            keyring.install(key).unwrap();
        }
        Arc::new(keyring)
    }

    /// Starts a node that returns each byte `p`, and closes a connection at any other.
    async fn echo(keyring: Arc<Keyring>) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((stream, _)) = Listener::accept(&listener).await {
                let Ok(mut stream) = keyring.accept(stream).await else {
                    continue;
                };
                while stream.read_u8().await.is_ok_and(|byte| byte == b'p') {
                    stream.write_u8(b'p').await.unwrap();
                }
            }
        });
        address
    }

    async fn responds(stream: &mut Box<dyn Stream>) -> bool {
        stream.write_u8(b'p').await.is_ok() && stream.read_u8().await.is_ok()
    }

    #[tokio::test]
    async fn nodes_connect_with_a_common_key_or_if_both_allow_plaintext() {
        let rings: [&[u8]; 4] = [&[], &[1], &[2], &[2, 1]];
        let nodes = rings.map(|keys| [(keys, false), (keys, true)]).concat();
        let allows_plain = |(keys, insecure): (&[u8], bool)| keys.is_empty() || insecure;

        for &server in &nodes {
            let address = echo(keyring(server.0, server.1)).await;
            for &caller in &nodes {
                let keyring = keyring(caller.0, caller.1);
                let is_served = match keyring.connect(&TcpDialer, address).await {
                    Ok(mut stream) => responds(&mut stream).await,
                    Err(_) => false,
                };

                let shares_key = caller.0.iter().any(|key| server.0.contains(key));
                let expected = shares_key || (allows_plain(caller) && allows_plain(server));
                assert_eq!(is_served, expected, "{caller:?} calls {server:?}");
            }
        }
    }

    #[tokio::test]
    async fn the_name_of_a_key_is_not_enough() {
        let server = keyring(&[1], false);
        let name = server.identities()[0].name.clone();
        let stream = TcpDialer.connect(echo(server).await).await.unwrap();

        let stranger = TlsConnector::from(keyring(&[2], false).identities()[0].client.clone());
        assert!(stranger.connect(name, stream).await.is_err());
    }

    #[tokio::test]
    async fn a_removed_key_ends_its_connections() {
        let server = keyring(&[2, 1], false);
        let address = echo(server.clone()).await;
        let caller = keyring(&[1], false);
        let mut stream = caller.connect(&TcpDialer, address).await.unwrap();
        assert!(responds(&mut stream).await);

        server.remove(&key(1)).unwrap();
        assert!(responds(&mut stream).await);
        tokio::time::pause();
        tokio::time::advance(REMOVED_KEY_GRACE * 2).await;
        assert!(!responds(&mut stream).await);
    }
}
