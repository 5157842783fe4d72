//! Counts and measures the requests that this process serves, so that a drain knows when the last
//! one is done.
//!
//! The caller reports failures. For servers with tower services `tower::FlightLayer` does it; other
//! servers call [`InFlight::enter`] themselves.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::service_quality::{Meter, Quality};

/// The requests in flight; clones count together.
#[derive(Debug, Clone, Default)]
pub struct InFlight {
    shared: Arc<Counter>,
}

#[derive(Debug, Default)]
struct Counter {
    count: AtomicUsize,
    idle: Notify,
    meter: Mutex<Meter>,
}

/// Counts one request until it is dropped; then its duration is recorded.
#[derive(Debug)]
#[must_use = "the request is counted only while this is held"]
pub struct InFlightRequest {
    shared: Arc<Counter>,
    began: Instant,
    failed: bool,
}

impl InFlight {
    /// Counts one more request while the returned value is held.
    pub fn enter(&self) -> InFlightRequest {
        self.shared.count.fetch_add(1, Ordering::AcqRel);
        InFlightRequest {
            shared: Arc::clone(&self.shared),
            began: Instant::now(),
            failed: false,
        }
    }

    /// Returns the number of requests in flight.
    #[must_use]
    pub fn count(&self) -> usize {
        self.shared.count.load(Ordering::Acquire)
    }

    /// Returns the service quality of the last half minute; none before the first request has
    /// ended.
    #[must_use]
    pub fn quality(&self) -> Option<Quality> {
        self.shared.meter.lock().quality(Instant::now())
    }

    /// Waits until no request is in flight.
    pub async fn idle(&self) {
        loop {
            // Subscribes before the check, or the last request could end in between.
            let idle = self.shared.idle.notified();
            if self.count() == 0 {
                return;
            }
            idle.await;
        }
    }
}

impl InFlightRequest {
    /// Records that the request failed through the fault of this process.
    pub fn fail(&mut self) {
        self.failed = true;
    }
}

impl Drop for InFlightRequest {
    fn drop(&mut self) {
        let now = Instant::now();
        let took = now.saturating_duration_since(self.began);
        self.shared.meter.lock().record(took, self.failed, now);

        if self.shared.count.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.shared.idle.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn idle_returns_when_the_last_request_ends() {
        let flight = InFlight::default();
        flight.idle().await;
        let first = flight.enter();
        let second = flight.clone().enter();
        let waiting = tokio::spawn({
            let flight = flight.clone();
            async move { flight.idle().await }
        });
        drop(first);
        assert_eq!(flight.count(), 1);
        drop(second);
        waiting.await.unwrap();
        assert_eq!(flight.quality().unwrap().requests, 2);
    }
}
