//! The presence of a process: one open request to a control node, for all its registrations and
//! sessions.
//!
//! Heartbeats carry the presence's ID. When the request ends with the process, the registry does
//! not wait for the TTLs. A process that is still alive has a short grace period to send a
//! heartbeat without the ID of the ended presence.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::debug;

use super::api::Api;
use crate::error::chain;
use crate::net::Tasks;

/// A control node sends a line every ten seconds.
const SILENCE_MAX: Duration = Duration::from_secs(25);
/// The minimum interval between two presence requests, and the interval after a refusal.
const RETRY: Duration = Duration::from_secs(1);
const RETRY_REFUSED: Duration = Duration::from_secs(60);

/// The ID of the presence that is open.
pub(crate) type PresenceId = watch::Receiver<Option<u64>>;

/// The presence of a client, held while it has registrations or sessions.
#[derive(Default)]
pub(crate) struct Presence(Mutex<Weak<watch::Sender<Option<u64>>>>);

/// A share of a client's presence, with the runtime and the connections that heartbeats use.
#[derive(Clone)]
pub(crate) struct HeldPresence {
    pub(crate) id: PresenceId,
    pub(crate) api: Arc<Api>,
    pub(crate) tasks: Tasks,
}

impl Presence {
    /// Returns the ID for one more registration or session, and for the first one the task that
    /// holds the presence.
    pub(crate) fn share(
        &self,
        api: Arc<Api>,
    ) -> (PresenceId, Option<impl Future<Output = ()> + use<>>) {
        let mut running = self.0.lock();
        if let Some(sender) = running.upgrade() {
            let id = sender.subscribe();
            // Without another receiver, the task may be ending.
            if sender.receiver_count() > 1 {
                return (id, None);
            }
        }

        let (sender, id) = watch::channel(None);
        let sender = Arc::new(sender);
        *running = Arc::downgrade(&sender);

        // The presence ends when its last registration or session drops its receiver.
        let task = async move {
            tokio::select! {
                () = sender.closed() => {}
                () = Box::pin(hold(&api, &sender)) => {}
            }
        };
        (id, Some(task))
    }
}

/// Opens a presence, and another one whenever it ends.
async fn hold(api: &Api, id: &watch::Sender<Option<u64>>) {
    // A silent connection stays open: when the network returns, its end could arrive before the
    // next heartbeat.
    let mut _silent = None;

    loop {
        let mut retry_at = Instant::now() + RETRY.mul_f64(1.0 + fastrand::f64());

        match api.transport.open_presence(api.request_timeout).await {
            Ok(Some((opened_id, mut response))) => {
                id.send_replace(Some(opened_id));
                // The lines only show that the presence is still open.
                while let Ok(Ok(Some(_line))) = timeout(SILENCE_MAX, response.piece()).await {}
                id.send_replace(None);
                _silent = Some(response);
            }
            Ok(None) => retry_at += RETRY_REFUSED,
            Err(error) => debug!(error = chain(&error), "could not open a presence; retrying"),
        }

        api.transport.pause_until(retry_at).await;
    }
}
