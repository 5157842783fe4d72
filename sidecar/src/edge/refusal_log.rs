//! Counts the requests that a port of the edge refuses, and finds a host that lacks its route.
//!
//! Scanners ask for addresses and for hosts of their own invention all day. So a host counts only if
//! it is asked for again and again, while a route has had no request at all.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use callboard_proto::api::traffic::{EDGE_TEXT_MAX, EdgeRefusals};
use callboard_proto::spelling;
use parking_lot::Mutex;

use super::refusal::Refusal;

/// The counts cover this time, and the part of the next that has passed.
const PERIOD: Duration = Duration::from_secs(40);
/// The number of hosts that are told apart in a period.
const COUNTED_HOSTS: usize = 64;
/// The requests from which a host counts as wanted.
const WANTED_REQUESTS: u64 = 10;
/// The letters by which a misspelt host may differ.
const TYPOS: usize = 2;

/// The present period, and the one before it.
#[derive(Default)]
pub(super) struct RefusalLog(Mutex<[Period; 2]>);

#[derive(Default)]
struct Period {
    begun: Option<Instant>,
    counts: EdgeRefusals,
    hosts: HashMap<String, u64>,
}

impl RefusalLog {
    pub(super) fn add(&self, refusal: &Refusal) {
        let Period { counts, hosts, .. } = &mut self.0.lock()[0];
        match refusal {
            Refusal::HealthCheck { .. } | Refusal::Redirect(_) | Refusal::Challenge(_) => {}
            Refusal::Target(_) | Refusal::Path(_) | Refusal::Connect => counts.malformed += 1,
            Refusal::OverLimit(_) => counts.over_limit += 1,
            Refusal::NoRoute(host) => {
                counts.no_route += 1;
                let is_name = host.len() <= EDGE_TEXT_MAX
                    && host.trim_matches(['[', ']']).parse::<IpAddr>().is_err();
                if is_name && (hosts.len() < COUNTED_HOSTS || hosts.contains_key(host)) {
                    *hosts.entry(host.clone()).or_default() += 1;
                }
            }
        }
    }

    /// Adds the counts to a report. `routes` has each route's host, and whether it has had a request.
    pub(super) fn report(&self, routes: &[(String, bool)], report: &mut EdgeRefusals) {
        let mut periods = self.0.lock();
        if periods[0].begun.get_or_insert_with(Instant::now).elapsed() >= PERIOD {
            periods[1] = std::mem::take(&mut periods[0]);
        }

        let mut hosts = HashMap::<&str, u64>::new();
        for period in periods.iter() {
            report.no_route += period.counts.no_route;
            report.over_limit += period.counts.over_limit;
            report.malformed += period.counts.malformed;
            for (host, requests) in &period.hosts {
                *hosts.entry(host).or_default() += requests;
            }
        }

        hosts.retain(|host, requests| {
            *requests >= WANTED_REQUESTS && routes.iter().all(|(known, _)| known != host)
        });
        let Some((host, _)) = hosts
            .into_iter()
            .max_by_key(|(host, requests)| (*requests, *host))
        else {
            return;
        };

        let mut unused = routes.iter().filter(|(_, is_used)| !is_used);
        let is_all_unused = unused.clone().count() == routes.len();
        let similar = unused.find(|(known, _)| spelling::distance(known, host) <= TYPOS);
        if similar.is_some() || (is_all_unused && report.wanted_host.is_empty()) {
            host.clone_into(&mut report.wanted_host);
            report.similar_host = similar.map(|(known, _)| known.clone()).unwrap_or_default();
        }
    }
}
