//! Derives the settings that can change while the node runs, and the settings that `/v1/agent/self`
//! shows.
//!
//! Pure. `server` calls it at start and after every reload.

use callboard_api::{HttpLimits, Rate};
use callboard_common::text::mask::mask_json;
use callboard_node::telemetry::{Naming, Receiver};
use callboard_proto::browser::HostNames;
use http::{HeaderName, HeaderValue};
use serde_json::{Value, json};

use crate::config::{Config, RateMode};

/// Limits and headers of the HTTP API.
pub(crate) fn http_limits(config: &Config) -> HttpLimits {
    let limits = &config.limits;
    let http = &config.http;
    let mut response_headers = http.response_headers.clone();
    if http.translate_addresses {
        let name = HeaderName::from_static("x-consul-translate-addresses");
        response_headers.push((name, HeaderValue::from_static("true")));
    }

    let limited = limits.requests.mode != RateMode::Disabled;
    let rate = |rate: Option<f64>| rate.filter(|_| limited).map(Rate::new);
    HttpLimits {
        connections_per_client: limits.connections_per_client,
        kv_value_max: limits.kv_value_max,
        txn_body_max: limits.txn_body_max,
        header_bytes_max: limits.header_bytes_max,
        wait_default: config.queries.wait_default,
        wait_max: config.queries.wait_max,
        response_headers,
        block_endpoints: http.block_endpoints.clone(),
        allow_write_from: http.allow_write_from.clone(),
        hosts: HostNames::new(http.host_names.iter().cloned()),
        unprintable_paths: http.unprintable_paths,
        rate_mode: match limits.requests.mode {
            RateMode::Enforcing => callboard_api::RateMode::Enforcing,
            RateMode::Permissive | RateMode::Disabled => callboard_api::RateMode::Permissive,
        },
        reads: rate(limits.requests.read),
        writes: rate(limits.requests.write),
    }
}

/// How metrics are named.
pub(crate) fn naming(config: &Config) -> Naming {
    let telemetry = &config.telemetry;
    // Consul uses the host name here, and existing dashboards may have the node's name.
    let mut hosts = telemetry
        .host_name
        .iter()
        .cloned()
        .chain([config.node_name.to_string()])
        .collect::<Vec<_>>();
    hosts.dedup();
    Naming {
        prefix: telemetry.prefix.clone(),
        hosts: if telemetry.disable_hostname {
            Vec::new()
        } else {
            hosts
        },
        prometheus: !telemetry.prometheus_retention.is_zero(),
    }
}

/// Where metrics are sent.
pub(crate) fn receivers(config: &Config) -> impl Iterator<Item = Receiver> {
    let telemetry = &config.telemetry;
    let dogstatsd = telemetry
        .dogstatsd
        .clone()
        .map(|(address, tags)| Receiver::Dogstatsd(address, tags));
    let statsd = telemetry.statsd.clone().map(Receiver::Statsd);
    let statsite = telemetry.statsite.clone().map(Receiver::Statsite);
    [statsd, dogstatsd, statsite].into_iter().flatten()
}

/// The settings shown by `/v1/agent/self`, without secrets.
pub(crate) fn shown(config: &Config) -> Value {
    let net = &config.net;
    let cluster = &config.cluster;
    let tls = &config.tls;
    let texts =
        |list: &[crate::config::Address]| list.iter().map(ToString::to_string).collect::<Vec<_>>();
    let client: Vec<String> = net.client.iter().map(ToString::to_string).collect();
    let recursors: Vec<String> = config.recursors.iter().map(ToString::to_string).collect();
    let dns: Vec<String> = net.dns.iter().map(ToString::to_string).collect();
    let interface = |own: &crate::config::TlsInterface| {
        json!({
            "CAFile": own.ca_file, "CAPath": own.ca_path, "CertFile": own.cert_file,
            "VerifyIncoming": own.verify_incoming, "VerifyOutgoing": own.verify_outgoing,
            "VerifyServerHostname": own.verify_server_hostname,
        })
    };

    let mut shown = json!({
        "ServerMode": cluster.server,
        "DevMode": config.dev,
        "Bootstrap": cluster.bootstrap,
        "BootstrapExpect": cluster.bootstrap_expect.unwrap_or(0),
        "ClientAddrs": client,
        "HTTPAddrs": texts(&net.http),
        "HTTPSAddrs": texts(&net.https),
        "DNSAddrs": dns,
        "AdvertiseAddrWAN": net.advertise_wan.to_string(),
        "GRPCPort": net.grpc.first().map_or(-1, |address| i32::from(address.port())),
        "GRPCTLSPort": net.grpc_tls.first().map_or(-1, |address| i32::from(address.port())),
        "ConnectEnabled": config.connect.enabled,
        "DNSAltDomain": config.alt_domain,
        "DNSRecursors": recursors,
        "EnableRemoteScriptChecks": config.scripts,
        "EnableLocalScriptChecks": config.scripts_local,
        "DisableRemoteExec": !config.remote_exec,
        "DefaultIntentionPolicy": config.connect.default_intention_policy.map_or("", |policy| policy.as_str()),
        "DataDir": config.data_dir,
        "PidFile": config.pid_file,
        "LeaveOnTerm": cluster.leave_on_terminate,
        "SkipLeaveOnInt": cluster.skip_leave_on_interrupt,
        "EncryptVerifyIncoming": cluster.encrypt_verify_incoming,
        "EncryptVerifyOutgoing": cluster.encrypt_verify_outgoing,
        "UIConfig": {"Enabled": config.console},
    });

    let more = json!({
        "Logging": {
            "LogLevel": config.log.level.to_uppercase(),
            "LogJSON": config.log.json,
            "LogFilePath": config.log.file.as_ref().map(|file| &file.path),
        },
        "LogLevel": config.log.level.to_uppercase(),
        "RetryJoinLAN": cluster.retry_join,
        "StartJoinAddrsLAN": cluster.join,
        "TLS": {"HTTPS": interface(&tls.https), "InternalRPC": interface(&tls.internal_rpc)},
        "HTTPMaxConnsPerClient": config.limits.connections_per_client,
        "RPCMaxConnsPerClient": config.limits.node_connections_per_client,
        "KVMaxValueSize": config.limits.kv_value_max,
        "TxnMaxReqLen": config.limits.txn_body_max,
        "SessionTTLMin": format!("{:?}", config.session_ttl_min),
        "CheckUpdateInterval": format!("{:?}", config.check_update_interval),
        "CheckOutputMaxSize": config.check_output_max,
        "TranslateWANAddrs": config.http.translate_addresses,
        "SnapshotDirectory": config.snapshots.as_ref().map(|schedule| &schedule.directory),
        "AutoEncryptAllowTLS": config.auto_encrypt.issues,
        "AuditLogPath": config.audit_log.as_ref().map(|file| &file.path),
        "Services": config.definitions.len(),
        "ACLTokenPersistence": config.acl.token_persistence,
    });
    if let (Value::Object(shown), Value::Object(more)) = (&mut shown, more) {
        shown.extend(more);
    }

    // A value such as an entry of `retry_join` may contain a secret.
    mask_json(&mut shown);
    shown
}
