//! The metrics of other datacenters. They are made for each request, so that those of a removed
//! datacenter end.

use callboard_common::responses::datacenters::{DatacenterReport, LinkState};
use callboard_proto::prometheus::Page;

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

pub(super) fn write(page: &mut Page, datacenters: &[DatacenterReport]) {
    for (name, help, read) in GAUGES {
        let values: Vec<_> = datacenters
            .iter()
            .filter_map(|row| Some((&row.name, read(row)?)))
            .collect();
        if values.is_empty() {
            continue;
        }

        let name = format!("callboard_datacenter_{name}");
        let mut gauge = page.gauge(&name, &format!("{help}."));
        for (datacenter, value) in values {
            gauge.sample(&[("remote", datacenter)], value);
        }
    }
}
