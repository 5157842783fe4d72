//! Counts the requests that a server of the mesh serves only because of permissive mode, so that an
//! operator sees whether strict mode would refuse a caller.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The least time between two log lines.
const LOG_EVERY: Duration = Duration::from_secs(60);

/// The count of one server. It is a metric, and is logged for programs without a recorder.
pub(super) struct PlaintextCount {
    service: Arc<str>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    total: u64,
    logged_at: Option<Instant>,
}

impl PlaintextCount {
    pub(super) fn new(service: &str) -> Self {
        let count = Self {
            service: service.into(),
            state: Mutex::default(),
        };
        // A counter that stands at zero says more than a missing one.
        #[cfg(feature = "metrics")]
        count.increment(0);
        count
    }

    /// Counts one request.
    pub(super) fn add(&self, caller: SocketAddr) {
        #[cfg(feature = "metrics")]
        self.increment(1);

        let mut state = self.state.lock();
        state.total += 1;
        if state.logged_at.is_some_and(|at| at.elapsed() < LOG_EVERY) {
            return;
        }
        state.logged_at = Some(Instant::now());
        let total = state.total;
        drop(state);

        tracing::warn!(
            service = &*self.service,
            %caller,
            total,
            "served a caller without a certificate, which strict mode would refuse"
        );
    }

    #[cfg(feature = "metrics")]
    fn increment(&self, by: u64) {
        use crate::metrics::PLAINTEXT;
        use crate::recorder::record;

        record!(counter!(PLAINTEXT, "service" => Arc::clone(&self.service)).increment(by));
    }
}
