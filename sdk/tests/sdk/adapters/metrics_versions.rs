//! A recorder of the current `metrics` crate gets the metrics too. `metrics_facade` has one of 0.24.

use callboard::balance::{Endpoint, Policy};
use callboard::internal::Reporter;
use callboard::metrics::{ENDPOINTS, PICKS};
use callboard::watch::Catalog;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use parking_lot::Mutex;

/// Keeps the names of the metrics that are registered.
#[derive(Default)]
struct Names(Mutex<Vec<String>>);

impl Recorder for Names {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        self.0.lock().push(key.name().to_owned());
        Counter::noop()
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        self.0.lock().push(key.name().to_owned());
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

#[test]
fn a_recorder_of_the_current_version_gets_the_metrics() {
    let names = Names::default();
    let catalog = Catalog::fixed([("users", [Endpoint::new("users-1", "127.0.0.1", 1)])]);
    let balancers = [catalog.balancer("users", Policy::default())];

    metrics::with_local_recorder(&names, || Reporter::new().report(&balancers));

    let names = names.0.lock();
    for wanted in [PICKS, ENDPOINTS] {
        assert!(names.iter().any(|name| name == wanted), "{names:?}");
    }
}
