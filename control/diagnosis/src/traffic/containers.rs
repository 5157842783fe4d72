//! What the hosts of containers report about those that they cannot register.

use std::collections::BTreeSet;

use callboard_proto::api::traffic::ContainerHost;

use super::table::TrafficTable;

/// The maximum number of rows in a report.
const HOSTS_MAX: usize = 100;

/// Lists the hosts that report under the name of a readable service. Equal ones are listed once.
pub(super) fn container_hosts(
    table: &TrafficTable,
    may_read: impl Fn(&str) -> bool,
) -> Vec<ContainerHost> {
    let summaries = table.summaries.values().map(|stored| &stored.summary);
    let distinct: BTreeSet<&ContainerHost> = summaries
        .filter_map(|summary| {
            summary
                .containers
                .as_ref()
                .filter(|_| may_read(&summary.caller))
        })
        .collect();
    distinct.into_iter().take(HOSTS_MAX).cloned().collect()
}
