//! How calls to a service are balanced, repeated and limited: the SDK's settings, with a default
//! for each.

use std::time::Duration;

use serde::Serialize;

use super::shown;
use super::table::table;
use super::value::{ProxyProtocol, Time};
use crate::error::Error;

/// The settings of calls to one service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CallConfig {
    /// Whether instances are called over mutual TLS with certificates of the registry's CA; `None`
    /// follows each instance.
    pub mesh: Option<bool>,
    /// Time to establish a connection to an instance; `None` selects the value of `timeouts`.
    #[serde(serialize_with = "shown::optional_time")]
    pub connect_timeout: Option<Duration>,
    /// Time for an instance to start its response; `None` selects the value of `timeouts`.
    #[serde(serialize_with = "shown::optional_time")]
    pub response_timeout: Option<Duration>,
    /// Time for one attempt; `None` selects the value of `timeouts`.
    #[serde(serialize_with = "shown::optional_time")]
    pub try_timeout: Option<Duration>,
    /// Attempts of one request, the first included.
    pub attempts: u8,
    /// Statuses after which a repeatable request is sent to another instance.
    pub retry_statuses: Vec<u16>,
    /// Whether requests of every method may be repeated.
    pub retry_any_method: bool,
    /// Retries in percent of the requests.
    pub retry_share: u8,
    /// Retries per second in addition.
    pub retries_per_second: u32,
    /// Whether a slow repeatable request is also sent to a second instance.
    pub hedge: bool,
    /// Whether the number of concurrent requests adapts to the latency.
    pub adaptive_limit: bool,
    /// Whether an instance gets no more requests than it can serve, once some are lost in its queue.
    pub overload_limit: bool,
    /// Whether calls wait while the last instance restarts.
    pub wait_for_restart: bool,
    /// Concurrent requests to one instance.
    #[serde(serialize_with = "shown::limit")]
    pub requests_max: u32,
    /// Connections to one instance.
    #[serde(serialize_with = "shown::limit")]
    pub connections_max: u32,
    /// Requests that wait for a connection to one instance.
    #[serde(serialize_with = "shown::limit")]
    pub pending_max: u32,
    /// If fewer instances than this percentage are healthy, critical ones are called as well; 0:
    /// never.
    pub panic_threshold: u8,
    /// The number of instances that this sidecar calls; all if `None`.
    pub subset: Option<u32>,
    /// The zone whose instances are preferred.
    pub zone: Option<String>,
    /// With a hash policy: the load of an instance in percent of its share, above which others are
    /// called.
    pub load_max: Option<u32>,
    /// How long a new instance takes to get its full share.
    #[serde(serialize_with = "shown::optional_time")]
    pub slow_start: Option<Duration>,
    /// The idle time of TCP connections and tunnels; zero is no limit, and `None` selects the
    /// value of `timeouts`.
    #[serde(serialize_with = "shown::optional_time")]
    pub idle_timeout: Option<Duration>,
    /// The idle time before TCP keepalive probes; zero sends none, and `None` selects the value of
    /// `timeouts`.
    #[serde(serialize_with = "shown::optional_time")]
    pub keepalive: Option<Duration>,
    /// How long connections outlast the removal of their instance; `None` selects the value of
    /// `timeouts`.
    #[serde(serialize_with = "shown::optional_time")]
    pub removed_grace: Option<Duration>,
    /// With raw TCP: the header with the client's address that begins each connection to an
    /// instance.
    pub send_proxy_protocol: Option<ProxyProtocol>,
}

impl Default for CallConfig {
    fn default() -> CallConfig {
        CallConfig {
            mesh: None,
            connect_timeout: None,
            response_timeout: None,
            try_timeout: None,
            attempts: 3,
            retry_statuses: Vec::new(),
            retry_any_method: false,
            retry_share: 20,
            retries_per_second: 10,
            hedge: false,
            adaptive_limit: false,
            overload_limit: true,
            wait_for_restart: true,
            requests_max: u32::MAX,
            connections_max: u32::MAX,
            pending_max: u32::MAX,
            panic_threshold: 0,
            subset: None,
            zone: None,
            load_max: None,
            slow_start: None,
            idle_timeout: None,
            keepalive: None,
            removed_grace: None,
            send_proxy_protocol: None,
        }
    }
}

table! {
    /// How calls to a service are balanced, repeated and limited.
    pub(crate) struct CallsLayer {
        /// Whether instances are called over mutual TLS with certificates of the registry's CA, as
        /// those behind an `[inbound]` port with `mesh`, or behind an Envoy of Consul's mesh. Needs
        /// `service.name`, the identity of the caller. Default: only the instances that are
        /// registered as `Connect.Native`.
        pub(super) mesh: Option<bool>,
        /// Time to establish a connection to an instance. Default: `timeouts.connect`.
        connect_timeout: Option<Time>,
        /// Time for an instance to start its response; it begins again while the request body
        /// moves. Default: `timeouts.response_header`.
        response_timeout: Option<Time>,
        /// Time for one attempt, after which a repeatable request is also sent to another instance.
        /// Default: `timeouts.per_try`.
        try_timeout: Option<Time>,
        /// Attempts of one request, the first included: 1 to 8. A request reaches applications at
        /// most this often. Above 1, attempts that were not delivered do not count. Default: 3.
        attempts: Option<u8>,
        /// Statuses after which a repeatable request is sent to another instance, such as `[502,
        /// 503, 504]`. Default: none.
        retry_statuses: Option<Vec<u16>>,
        /// Whether requests of every method may be repeated, not only those that are idempotent by
        /// their method. Default: false.
        retry_any_method: Option<bool>,
        /// Retries in percent of the requests. Default: 20.
        retry_share: Option<u8>,
        /// Retries per second in addition to that share. Default: 10.
        retries_per_second: Option<u32>,
        /// Whether a repeatable request that takes longer than 95 % of the recent ones is also sent
        /// to a second instance. Default: false.
        hedge: Option<bool>,
        /// Whether the number of concurrent requests adapts to the latency of the service; further
        /// ones are refused. Default: false.
        adaptive_limit: Option<bool>,
        /// Whether an instance gets no more requests than it can serve, once some are lost in its
        /// queue; further ones go elsewhere or are refused. Default: true.
        overload_limit: Option<bool>,
        /// Whether requests and new connections wait while the last instance restarts. Otherwise
        /// they fail at once, from the start of its drain. Default: true.
        wait_for_restart: Option<bool>,
        /// Concurrent requests to one instance; beyond that others are called. Default: no limit.
        requests_max: Option<u32>,
        /// Connections to one instance. Default: no limit.
        connections_max: Option<u32>,
        /// Requests that wait for a connection to one instance. Default: no limit.
        pending_max: Option<u32>,
        /// If fewer instances than this percentage are healthy, critical ones are called as well.
        /// Default: 0, never.
        panic_threshold: Option<u8>,
        /// The number of instances that this sidecar calls, chosen so that all sidecars together
        /// load the instances evenly. Default: all.
        subset: Option<u32>,
        /// Zone of this sidecar. Instances with this `zone` in their metadata, or in that of their
        /// node, are preferred. Default: no preference.
        pub(super) zone: Option<String>,
        /// With a hash policy: the load of an instance in percent of its share, above which others
        /// are called, such as 125. Default: no limit.
        load_max: Option<u32>,
        /// How long a new instance takes to get its full share. Default: at once.
        slow_start: Option<Time>,
        /// Time without a byte after which a TCP connection or tunnel is closed; `0s` is no limit.
        /// Unused HTTP connections to instances are closed after this time or 20 s, whichever is
        /// shorter. Default: `timeouts.tunnel_idle`.
        idle_timeout: Option<Time>,
        /// Time without a byte after which a TCP connection or tunnel gets keepalive probes.
        /// Default: `timeouts.keepalive`.
        keepalive: Option<Time>,
        /// Time after which TCP connections and tunnels to an instance that left the upstream or
        /// went into maintenance are closed. Default: `timeouts.removed_grace`.
        removed_grace: Option<Time>,
        /// With `protocol = "tcp"`: begins each connection to an instance with the client's
        /// address, as a header of the PROXY protocol, `v1` or `v2`. Default: no header.
        send_proxy_protocol: Option<ProxyProtocol>,
    }
}

impl CallsLayer {
    /// Checks that each value of a `calls` table in the settings is in its range. `table` is the
    /// name by which error messages refer to that table.
    fn check(&self, table: &str) -> Result<(), Error> {
        for (key, time) in [
            ("connect_timeout", self.connect_timeout),
            ("response_timeout", self.response_timeout),
            ("try_timeout", self.try_timeout),
            ("slow_start", self.slow_start),
        ] {
            if time.is_some_and(|Time(time)| time.is_zero()) {
                return Err(must_be(table, key, "greater than zero"));
            }
        }

        if let Some(attempts) = self.attempts
            && !(1..=8).contains(&attempts)
        {
            return Err(must_be(table, "attempts", "between 1 and 8"));
        }

        for (key, percent) in [
            ("retry_share", self.retry_share),
            ("panic_threshold", self.panic_threshold),
        ] {
            if percent.is_some_and(|percent| percent > 100) {
                return Err(must_be(table, key, "a percentage: at most 100"));
            }
        }
        // `load_max` caps the load of an instance, in percent of its fair share. Below 100, the
        // instances together could not take all calls.
        if self.load_max.is_some_and(|percent| percent < 100) {
            return Err(must_be(table, "load_max", "at least 100, the fair share"));
        }

        for (key, count) in [
            ("requests_max", self.requests_max),
            ("connections_max", self.connections_max),
            ("pending_max", self.pending_max),
            ("subset", self.subset),
        ] {
            if count == Some(0) {
                return Err(must_be(table, key, "at least 1"));
            }
        }

        for status in self.retry_statuses.iter().flatten() {
            if !(400..600).contains(status) {
                let accepted = format!("statuses between 400 and 599, not {status}");
                return Err(must_be(table, "retry_statuses", &accepted));
            }
        }
        Ok(())
    }

    /// Turns a `calls` table, as the user wrote it, into validated settings with defaults. `table`
    /// is the name by which error messages refer to that table.
    pub(super) fn finish(self, table: &str) -> Result<CallConfig, Error> {
        self.check(table)?;

        // Timeouts get no default here: an upstream takes a missing one from the global `timeouts`.
        let defaults = CallConfig::default();
        Ok(CallConfig {
            mesh: self.mesh,
            connect_timeout: self.connect_timeout.map(Time::duration),
            response_timeout: self.response_timeout.map(Time::duration),
            try_timeout: self.try_timeout.map(Time::duration),
            attempts: self.attempts.unwrap_or(defaults.attempts),
            retry_statuses: self.retry_statuses.unwrap_or_default(),
            retry_any_method: self.retry_any_method.unwrap_or(defaults.retry_any_method),
            retry_share: self.retry_share.unwrap_or(defaults.retry_share),
            retries_per_second: self
                .retries_per_second
                .unwrap_or(defaults.retries_per_second),
            hedge: self.hedge.unwrap_or(defaults.hedge),
            adaptive_limit: self.adaptive_limit.unwrap_or(defaults.adaptive_limit),
            overload_limit: self.overload_limit.unwrap_or(defaults.overload_limit),
            wait_for_restart: self.wait_for_restart.unwrap_or(defaults.wait_for_restart),
            requests_max: self.requests_max.unwrap_or(defaults.requests_max),
            connections_max: self.connections_max.unwrap_or(defaults.connections_max),
            pending_max: self.pending_max.unwrap_or(defaults.pending_max),
            panic_threshold: self.panic_threshold.unwrap_or(defaults.panic_threshold),
            subset: self.subset,
            zone: self.zone.filter(|zone| !zone.is_empty()),
            load_max: self.load_max,
            slow_start: self.slow_start.map(Time::duration),
            idle_timeout: self.idle_timeout.map(Time::duration),
            keepalive: self.keepalive.map(Time::duration),
            removed_grace: self.removed_grace.map(Time::duration),
            send_proxy_protocol: self.send_proxy_protocol,
        })
    }
}

/// Returns the error for a value that is out of its range.
fn must_be(table: &str, key: &str, accepted: &str) -> Error {
    Error::usage(format!("{table}.{key} must be {accepted}"))
}

/// When an instance is ejected: not called for a while after failures.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct EjectionConfig {
    /// Failed calls in a row that eject an instance.
    pub failures_max: u32,
    /// The duration of the first ejection; each further one is twice as long.
    #[serde(serialize_with = "shown::time")]
    pub pause: Duration,
    /// The longest ejection.
    #[serde(serialize_with = "shown::time")]
    pub pause_max: Duration,
    /// How many instances may be ejected at once for failed calls, in percent.
    pub share_max: u32,
    /// Whether instances that fail much more often than the others are ejected.
    pub outliers: bool,
}

impl Default for EjectionConfig {
    fn default() -> EjectionConfig {
        EjectionConfig {
            failures_max: 5,
            pause: Duration::from_secs(1),
            pause_max: Duration::from_secs(30),
            share_max: 50,
            outliers: true,
        }
    }
}

table! {
    /// When an instance is ejected: not called for a while after failures. Applies to all services.
    pub(crate) struct EjectionLayer {
        /// Failed calls in a row that eject an instance, unless its peers fail alike; a refused
        /// connection ejects it at once. Default: 5.
        failures_max: Option<u32>,
        /// The duration of the first ejection; each further one is twice as long. Default: `1s`.
        pause: Option<Time>,
        /// The longest ejection. Default: `30s`.
        pause_max: Option<Time>,
        /// How many instances may be ejected at once for failed calls, in percent. Default: 50.
        share_max: Option<u32>,
        /// Whether an instance that fails or hangs clearly more often than its peers is ejected,
        /// after half of `failures_max` such calls at the earliest, and at first for five times
        /// `pause`. `false` also ignores the verdicts of the registry. Default: true.
        outliers: Option<bool>,
    }
}

impl EjectionLayer {
    /// Fills in the defaults and checks the values.
    pub(super) fn finish(self) -> Result<EjectionConfig, Error> {
        let defaults = EjectionConfig::default();
        let ejection = EjectionConfig {
            failures_max: self.failures_max.unwrap_or(defaults.failures_max),
            pause: self.pause.map_or(defaults.pause, Time::duration),
            pause_max: self.pause_max.map_or(defaults.pause_max, Time::duration),
            share_max: self.share_max.unwrap_or(defaults.share_max),
            outliers: self.outliers.unwrap_or(defaults.outliers),
        };

        if ejection.failures_max == 0 {
            return Err(Error::usage("ejection.failures_max must be at least 1"));
        }
        if ejection.pause.is_zero() || ejection.pause_max < ejection.pause {
            let max = ejection.pause_max;
            return Err(Error::usage(format!(
                "ejection.pause must be more than 0 and at most pause_max, {max:?}"
            )));
        }
        if ejection.share_max > 100 {
            return Err(Error::usage(
                "ejection.share_max must be a percentage: at most 100",
            ));
        }
        Ok(ejection)
    }
}
