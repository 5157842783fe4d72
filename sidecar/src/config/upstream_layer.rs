//! An upstream as a file or the flags give it, and its defaults.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::Deserialize;

use super::calls::{CallConfig, CallsLayer};
use super::policy::Policy;
use super::selection::Selection;
use super::table::Setting as _;
use super::upstream::{Protocol, UpstreamConfig, UpstreamTls};
use super::upstream_listen::UpstreamListen;
use super::value::{Parsed, TextOrTable};
use crate::error::Error;

/// A service with a local port: the text `NAME[=ADDRESS:PORT][,protocol=…][,policy=…][,tls]`, or a
/// table.
pub(crate) type UpstreamLayer = TextOrTable<UpstreamConfig, UpstreamLong>;

/// A service with a local port.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct UpstreamLong {
    /// Name of the service. With `query` it may be left out, unless `mesh` needs it to verify the
    /// instances.
    service: Option<String>,
    /// Name in logs and metrics, which must be unique. Default: `SERVICE`, or `TAG.SERVICE` with a
    /// tag.
    name: Option<String>,
    /// Tag that an instance must have. Default: any.
    tag: Option<String>,
    /// Id of the one instance to call, such as a peer in a replicated database. It is called even
    /// while its checks fail, and `/ready` does not wait for it. Default: any.
    instance: Option<String>,
    /// Filter expression that an instance must match, such as `Service.Meta.version == "2"`.
    /// Default: none.
    filter: Option<String>,
    /// Name or id of a prepared query that supplies the instances. Default: none.
    query: Option<String>,
    /// Named port of the instances to call. Default: their default port.
    port: Option<String>,
    /// Consul's name for `port`.
    destination_port: Option<String>,
    /// Local address for the application: `ADDRESS:PORT`, a port alone, `unix:/PATH`, or with
    /// `hosts_file` a fixed name such as `db:5432`. Default: a free port on loopback, which `run`
    /// passes to the application.
    listen: Option<UpstreamListen>,
    /// Protocol of the instances: `http`, `http1`, `http2`, `grpc` or `tcp`. Default: `auto`, what
    /// the service declares.
    protocol: Option<Parsed<Protocol>>,
    /// Balancing policy: `round-robin`, `weighted`, `random`, `least-request`, `peak-ewma`,
    /// `prequal`, or `hash`, `ring-hash` or `maglev` with `:header=NAME`, `:path` or
    /// `:source`. Default: `prequal`.
    policy: Option<Parsed<Policy>>,
    /// Whether the sidecar may be ready before the service has an instance. Default: false.
    #[serde(default)]
    start_empty: bool,
    /// Whether the instances are called over TLS, with certificates of their own that are verified
    /// by their addresses. Default: only with `tls_ca` or `tls_name`.
    tls: Option<bool>,
    /// File with the CAs of those certificates. Default: the CAs of the system.
    tls_ca: Option<PathBuf>,
    /// Name that those certificates must have, and the `Host` of requests. Default: the address of
    /// each instance.
    tls_name: Option<String>,
    /// How calls to this service are balanced, repeated and limited.
    #[serde(default)]
    calls: CallsLayer,
}

impl UpstreamLayer {
    /// Completes an upstream with the settings for all calls. `general` has them as they were
    /// written, and `calls` has them with defaults.
    pub(super) fn finish(
        self,
        general: &CallsLayer,
        calls: &CallConfig,
    ) -> Result<UpstreamConfig, Error> {
        match self {
            TextOrTable::Text(Parsed(upstream)) => {
                // The short form can set only the three times.
                let calls = CallConfig {
                    // An upstream with TLS of its own is outside the mesh.
                    mesh: calls.mesh.filter(|_| upstream.tls.is_none()),
                    idle_timeout: upstream.calls.idle_timeout.or(calls.idle_timeout),
                    keepalive: upstream.calls.keepalive.or(calls.keepalive),
                    removed_grace: upstream.calls.removed_grace.or(calls.removed_grace),
                    ..calls.clone()
                };
                Ok(UpstreamConfig { calls, ..upstream })
            }
            TextOrTable::Table(long) => long.finish(general),
        }
    }
}

impl UpstreamLong {
    /// Validates an upstream that is written as a table, and fills in its defaults. `general` is
    /// the top-level `calls` table, which supplies what the upstream's own `calls` table leaves
    /// unset.
    fn finish(self, general: &CallsLayer) -> Result<UpstreamConfig, Error> {
        let UpstreamListen {
            address: listen,
            fixed_name,
        } = self.listen.unwrap_or(UpstreamListen::AUTO);
        // An upstream with only a prepared query is named after that query.
        let Some(service) = self.service.clone().or_else(|| self.query.clone()) else {
            return Err(Error::usage(format!(
                "the upstream at {listen} needs a service or a query"
            )));
        };

        if self.port.is_some() && self.destination_port.is_some() {
            return Err(Error::usage(format!(
                "upstream {service}: port and destination_port are one setting"
            )));
        }

        let has_tls_settings = self.tls_ca.is_some() || self.tls_name.is_some();
        if has_tls_settings && self.tls == Some(false) {
            return Err(Error::usage(format!(
                "upstream {service}: tls_ca and tls_name contradict tls = false"
            )));
        }
        let tls = self.tls.unwrap_or(has_tls_settings).then_some(UpstreamTls {
            ca_file: self.tls_ca,
            server_name: self.tls_name,
        });

        // An upstream with TLS of its own is outside the mesh, whatever applies to the others.
        let mut general = general.clone();
        if tls.is_some() {
            general.mesh = None;
        }
        let table = format!("upstreams ({service}): calls");
        let calls = self.calls.merge(general).finish(&table)?;
        // Mutual TLS verifies the service name in an instance's certificate. The name of a prepared
        // query is no service name, so `service` must be set as well.
        if calls.mesh == Some(true) && self.service.is_none() {
            return Err(Error::usage(format!(
                "upstream {service}: mesh needs the service that the query returns"
            )));
        }

        Ok(UpstreamConfig {
            calls,
            service,
            name: self.name,
            selection: Selection {
                tag: self.tag,
                instance: self.instance,
                filter: self.filter,
                query: self.query,
                port: self.port.or(self.destination_port),
                fixed_name,
            },
            listen,
            protocol: self
                .protocol
                .map(|Parsed(protocol)| protocol)
                .unwrap_or_default(),
            policy: self.policy.map(|Parsed(policy)| policy).unwrap_or_default(),
            start_empty: self.start_empty,
            tls,
        })
    }
}
