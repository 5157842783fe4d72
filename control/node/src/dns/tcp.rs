//! DNS over TCP.
//!
//! A client may pipeline queries (RFC 7766 section 6.2.1.1); responses keep their order. The number
//! of connections and their idle time are bounded.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::descriptors::{Descriptor, Purpose};
use tokio::io::{AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tracing::{debug, warn};

use super::context::Shared;
use super::counters::add;
use super::framing::{frame, read_frame};
use super::recursor;
use super::respond::{Carrier, Responder, Step};

/// The pause after a failed accept, usually because file descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Accepts connections until the node stops.
pub(super) async fn accept(shared: Shared, listener: Arc<TcpListener>, slots: Arc<Semaphore>) {
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = shared.stop.cancelled() => return,
        };
        let stream = match accepted {
            Ok((stream, _)) => stream,
            Err(error) => {
                warn!(
                    error = &error as &dyn Error,
                    "could not accept a DNS connection; retrying"
                );
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };

        let (Ok(slot), Ok(descriptor)) = (
            slots.clone().try_acquire_owned(),
            Descriptor::take(Purpose::Client),
        ) else {
            // DNS cannot report too many connections; RFC 7766 section 6.2.2 recommends closing.
            add(&shared.counters.connections_refused);
            continue;
        };

        let connection = shared.clone();
        shared.tasks.spawn(async move {
            let ended = tokio::select! {
                ended = serve_connection(&connection, stream) => ended,
                () = connection.stop.cancelled() => Ok(()),
            };
            if let Err(error) = ended {
                debug!(
                    error = &error as &dyn Error,
                    "DNS connection closed with an error"
                );
            }
            drop((slot, descriptor));
        });
    }
}

/// Responds to the queries of one connection until the client closes it.
async fn serve_connection(shared: &Shared, stream: TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let peer = stream.peer_addr()?.ip();
    let idle_max = shared.options.connection_idle_max;
    let mut stream = BufReader::new(stream);
    let mut responder = Responder::new(shared);
    let mut question = Vec::new();
    let mut framed = Vec::new();

    loop {
        if !timeout(idle_max, read_frame(&mut stream, &mut question)).await?? {
            return Ok(());
        }
        framed.clear();
        match responder.respond(&question, Carrier::Tcp, peer) {
            Step::Send => frame(responder.bytes(), &mut framed),
            Step::Ignore => return Ok(()),
            step @ (Step::Ask(_) | Step::Forward | Step::Resolve(_)) => {
                match recursor::finish(shared, &mut responder, &question, Carrier::Tcp, step).await
                {
                    Some(reply) => frame(&reply, &mut framed),
                    None => return Ok(()),
                }
            }
        }
        timeout(idle_max, stream.get_mut().write_all(&framed)).await??;
    }
}
