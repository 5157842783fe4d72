//! An inbound port whose address the operator has left open.
//!
//! It begins on loopback. The catalog decides where callers connect, so the port is opened at that
//! address once `registration` has learned it, and nowhere else.

use std::io;
use std::net::{IpAddr, SocketAddr};

use callboard::server::load::{LoadReporter, Responder};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::accept::Dispatch;
use crate::config::InboundConfig;
use crate::ports::bind::{bind_beside, covers};
use crate::ports::socket::BoundSocket;

/// The inbound port at the addresses beside its first one.
pub(crate) struct AutoPort {
    /// Where it has begun.
    first: SocketAddr,
    dispatch: Dispatch,
    /// Cancelled when the whole port closes.
    closed: CancellationToken,
    registered: Mutex<Option<Opened>>,
    /// The name of the sockets at the registered address, in a hot restart.
    socket_name: String,
    /// Only the default port has them.
    probes: Option<Probes>,
}

/// The UDP port for load probes, which moves with the address.
struct Probes {
    reporter: LoadReporter,
    responder: Mutex<Option<Responder>>,
    port: u16,
}

/// The port at the registered address.
struct Opened {
    ip: IpAddr,
    /// Further handles to its sockets, for a process that replaces this one.
    sockets: Vec<BoundSocket>,
    closed: CancellationToken,
}

impl AutoPort {
    /// Returns the name of a port's sockets at the registered address, in a hot restart.
    pub(crate) fn socket_name(config: &InboundConfig) -> String {
        config.label("inbound at the registered address")
    }

    pub(crate) fn new(
        config: &InboundConfig,
        first: SocketAddr,
        dispatch: Dispatch,
        closed: CancellationToken,
    ) -> AutoPort {
        AutoPort {
            first,
            dispatch,
            closed,
            registered: Mutex::default(),
            socket_name: AutoPort::socket_name(config),
            probes: None,
        }
    }

    /// Takes the port for load probes along to each address.
    pub(crate) fn with_probes(self, reporter: LoadReporter, responder: Responder) -> AutoPort {
        let probes = Some(Probes {
            reporter,
            port: responder.port(),
            responder: Mutex::new(Some(responder)),
        });
        AutoPort { probes, ..self }
    }

    /// Whether it listens beside its first address.
    pub(crate) fn is_published(&self) -> bool {
        self.registered.lock().is_some()
    }

    /// Listens at `ip` from now on, instead of an address that was registered before.
    pub(crate) async fn open_at(&self, ip: IpAddr) -> io::Result<()> {
        let wanted = Some(ip).filter(|ip| !covers(self.first.ip(), *ip));
        let present = self.registered.lock().as_ref().map(|opened| opened.ip);
        if wanted == present || self.closed.is_cancelled() {
            return Ok(());
        }

        if wanted.is_none() {
            self.replace(None);
            self.move_probes(self.first.ip()).await;
            return Ok(());
        }
        let address = SocketAddr::new(ip, self.first.port());
        self.serve(bind_beside(address, self.dispatch.workers())?)
            .await?;
        tracing::info!(%address, "inbound port opened at the registered address");
        Ok(())
    }

    /// Accepts connections on sockets of one address, which may be those of a replaced process.
    pub(crate) async fn serve(&self, sockets: Vec<BoundSocket>) -> io::Result<()> {
        let address = sockets.first().map(BoundSocket::address).transpose()?;
        let Some(ip) = address.and_then(|address| Some(address.tcp()?.ip())) else {
            return Ok(());
        };

        let copies: io::Result<_> = sockets.iter().map(BoundSocket::try_clone).collect();
        let closed = self.closed.child_token();
        self.replace(Some(Opened {
            ip,
            sockets: copies?,
            closed: closed.clone(),
        }));
        self.dispatch.send(sockets, &closed);
        self.move_probes(ip).await;
        Ok(())
    }

    /// Returns named handles to the sockets at the registered address, for a successor.
    pub(crate) fn sockets(&self) -> io::Result<Vec<(String, BoundSocket)>> {
        let registered = self.registered.lock();
        let sockets = registered.iter().flat_map(|opened| &opened.sockets);
        sockets
            .map(|socket| Ok((self.socket_name.clone(), socket.try_clone()?)))
            .collect()
    }

    /// Drops the kept handles, which would hold the port open after the workers have closed it.
    pub(crate) fn release_sockets(&self) {
        if let Some(opened) = &mut *self.registered.lock() {
            opened.sockets.clear();
        }
    }

    fn replace(&self, opened: Option<Opened>) {
        if let Some(former) = std::mem::replace(&mut *self.registered.lock(), opened) {
            former.closed.cancel();
        }
    }

    async fn move_probes(&self, ip: IpAddr) {
        let Some(probes) = &self.probes else { return };

        // The task of the former responder closes its socket when it runs next.
        probes.responder.lock().take();
        tokio::task::yield_now().await;

        let address = SocketAddr::new(ip, probes.port);
        match Responder::bind(probes.reporter.clone(), address).await {
            Ok(responder) => *probes.responder.lock() = Some(responder),
            Err(error) => tracing::warn!(
                %address,
                %error,
                "could not open the port for load probes; callers learn the load from responses"
            ),
        }
    }
}
