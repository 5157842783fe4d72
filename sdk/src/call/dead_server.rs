//! Decides when a call that is open and silent ends because its server is dead.
//!
//! A frozen process acknowledges TCP keepalives, and gRPC servers forbid frequent pings. But the
//! registry knows within seconds. The sidecar uses this for WebSockets too.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

use crate::endpoint::EndpointStats;
use crate::snapshot::Member;

/// The time between two looks at a silent call.
pub(super) const LOOK_EVERY: Duration = Duration::from_secs(2);
/// How long a stream outlives the last sign of life of its server.
const STREAM_PATIENCE: Duration = Duration::from_secs(8);
/// The same for a call without a response, on which a busy server may still work.
pub(super) const RESPONSE_PATIENCE: Duration = Duration::from_secs(30);

/// The cause of the failure.
pub(super) const SERVER_IS_DEAD: &str =
    "the instance is silent, and the registry gets no sign of life from it";

/// Since when a call has been silent while the registry has given its instance up.
#[derive(Debug, Default)]
pub(super) struct Silence(Option<Instant>);

impl Silence {
    /// Notes that the call has carried data.
    #[inline]
    pub(super) fn end(&mut self) {
        self.0 = None;
    }

    /// Returns whether it has lasted for `patience`. It begins with the first such look.
    pub(super) fn has_lasted(&mut self, instance: &EndpointStats, patience: Duration) -> bool {
        if !instance.is_given_up() {
            self.end();
            return false;
        }
        self.0.get_or_insert_with(Instant::now).elapsed() >= patience
    }
}

/// Follows the server of one stream.
#[derive(Debug)]
pub struct ServerWatch {
    pub(super) member: Arc<Member>,
    silence: Silence,
    /// Starts when the stream first has to wait.
    timer: Option<Pin<Box<Sleep>>>,
}

impl ServerWatch {
    pub(super) fn new(member: Arc<Member>) -> Self {
        Self {
            member,
            silence: Silence::default(),
            timer: None,
        }
    }

    /// Notes that the stream has carried data.
    #[inline]
    pub fn moved(&mut self) {
        self.silence.end();
    }

    /// Returns whether the stream should end. Ask every second or two.
    pub fn is_dead(&mut self) -> bool {
        self.silence
            .has_lasted(self.member.stats(), STREAM_PATIENCE)
    }

    /// Resolves when the stream should end.
    pub(super) fn poll_dead(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        // Another executor may read a body, and has no timer.
        if self.timer.is_none() && tokio::runtime::Handle::try_current().is_err() {
            return Poll::Pending;
        }

        loop {
            let timer = self
                .timer
                .get_or_insert_with(|| Box::pin(sleep(LOOK_EVERY)));
            ready!(timer.as_mut().poll(cx));
            timer.as_mut().reset(Instant::now() + LOOK_EVERY);
            if self.is_dead() {
                return Poll::Ready(());
            }
        }
    }
}
