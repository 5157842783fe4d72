//! The metrics of other datacenters. They are made for each request, so that those of a removed
//! datacenter end.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry as Series;

use crate::datacenters::report::{DatacenterReport, LinkState};

type Reading = fn(&DatacenterReport) -> Option<f64>;

const GAUGES: [(&str, &str, Reading); 6] = [
    (
        "link_up",
        "1 while a server of the datacenter responds",
        |row| {
            Some(
                matches!(
                    row.link.as_ref()?.state,
                    LinkState::Up | LinkState::Leaderless
                )
                .into(),
            )
        },
    ),
    (
        "round_trip_seconds",
        "Smoothed round trip of the link",
        |row| row.link.as_ref()?.round_trip_seconds,
    ),
    ("copies", "Copied services", |row| {
        Some(row.copies.as_ref()?.services.into())
    }),
    ("stale_copies", "Copies that receive no changes", |row| {
        Some(row.copies.as_ref()?.stale.into())
    }),
    ("copy_age_seconds", "Age of the oldest stale copy", |row| {
        Some(row.copies.as_ref()?.age_seconds)
    }),
    (
        "replication_lag_seconds",
        "Time for which replication has failed",
        |row| row.replication.as_ref()?.lag_seconds,
    ),
];

pub(super) fn series(datacenters: &[DatacenterReport]) -> Series {
    let mut series = Series::with_prefix("callboard_datacenter");
    for (name, help, read) in GAUGES {
        let values: Vec<_> = datacenters
            .iter()
            .filter_map(|row| Some((&row.name, read(row)?)))
            .collect();
        if values.is_empty() {
            continue;
        }
        let family = Family::<[(&str, String); 1], Gauge<f64, AtomicU64>>::default();
        for (datacenter, value) in values {
            family
                .get_or_create(&[("remote", datacenter.clone())])
                .set(value);
        }
        series.register(name, help, family);
    }
    series
}
