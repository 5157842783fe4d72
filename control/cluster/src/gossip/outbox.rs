//! Sends the datagrams of gossip, over UDP or over TCP.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tracing::debug;

use super::keyring::Keyring;
use super::push_pull::{self, Request};
use super::statement::Statements;
use crate::sockets::{Datagrams, Dialer};

/// The maximum number of datagrams on their way over TCP. Further ones are lost, as over UDP.
const CONNECTIONS_MAX: usize = 32;
/// After this time, a ping is of no use.
const DELIVERY_MAX: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct Outbox {
    pub(super) socket: Arc<dyn Datagrams>,
    pub(super) keyring: Arc<Keyring>,
    dialer: Arc<dyn Dialer>,
    statements: Statements,
    connections: Arc<Semaphore>,
}

impl Outbox {
    pub(super) fn new(
        socket: Arc<dyn Datagrams>,
        dialer: Arc<dyn Dialer>,
        keyring: Arc<Keyring>,
        statements: Statements,
    ) -> Outbox {
        Outbox {
            socket,
            keyring,
            dialer,
            statements,
            connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
        }
    }

    pub(super) async fn send_over_udp(&self, datagram: &[u8], to: SocketAddr) {
        if let Err(error) = self
            .socket
            .send_to(&self.keyring.encrypt(datagram), to)
            .await
        {
            debug!(
                error = &error as &dyn std::error::Error,
                %to,
                "sending a gossip datagram failed"
            );
        }
    }

    /// Sends a datagram over a connection of its own, without waiting for that.
    pub(super) fn send_over_tcp(&self, datagram: Vec<u8>, to: SocketAddr) {
        let Ok(permit) = self.connections.clone().try_acquire_owned() else {
            return debug!(%to, "dropped a gossip datagram: too many are on their way over TCP");
        };

        let outbox = self.clone();
        tokio::spawn(async move {
            let request = Request::Datagram(datagram);
            let connecting = outbox.dialer.connect(to);
            let sent = push_pull::send(&outbox.keyring, &outbox.statements, connecting, &request);
            let sent = tokio::time::timeout(DELIVERY_MAX, sent).await;
            if let Err(error) = sent.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                debug!(
                    error = &error as &dyn std::error::Error,
                    %to,
                    "sending a gossip datagram over TCP failed"
                );
            }
            drop(permit);
        });
    }
}
