//! Converts the settings to those of the SDK's client for the control nodes.

use callboard::ClientBuilder;
use callboard::balance::{Ejection, Outliers};
use callboard::http::TlsOptions;

use crate::config::{Config, EjectionConfig};

/// An outlier is ejected this many times as long as an instance with failures in a row.
const OUTLIER_PAUSE_FACTOR: u32 = 5;

/// Converts the sidecar's settings to a builder for the SDK's client of the control nodes. The
/// sidecar clones it to build one client for each datacenter that it calls.
pub(super) fn client_builder(config: &Config) -> ClientBuilder {
    let control = &config.control;
    let mut builder = ClientBuilder::default()
        // The watches need no thread of their own: they run on the main runtime, and requests run
        // on the worker threads.
        .watch_thread(false)
        .servers(control.servers.iter())
        .ejection(ejection(&config.ejection));
    if let Some(token) = &control.token {
        builder = builder.token(token);
    }
    if let Some(path) = &control.token_file {
        builder = builder.token_file(path);
    }
    if let Some(name) = config.name() {
        // The name in the caller's certificate, and in its summaries for the control nodes.
        builder = builder.caller(name);
    }
    if let Some(pod) = &config.pod {
        builder = builder.tls(TlsOptions {
            ca_file: pod.ca_file.clone(),
            ..TlsOptions::default()
        });
    }

    // Consul's environment variables supply the TLS options, and the token if the sidecar's
    // settings have none.
    builder = builder.or_env();

    if let Some(login) = &control.login {
        builder = builder.login(&login.auth_method, &login.bearer_token_file);
    }
    if let Some(datacenter) = &control.datacenter {
        builder = builder.datacenter(datacenter);
    }
    if let Some(directory) = &control.cache_dir {
        builder = builder.cache_dir(directory);
    }
    if let Some(service) = &config.service
        && let Some(node) = &service.node
    {
        // The application is registered on this node, which needs an address. Without any address
        // in the settings, only callers on the same host can use the node's.
        let address = service.node_address.as_ref().or(service.address.as_ref());
        builder = builder.node(node, address.map_or("127.0.0.1", String::as_str));
    }
    builder
}

fn ejection(config: &EjectionConfig) -> Ejection {
    let outlier_pause = config.pause.saturating_mul(OUTLIER_PAUSE_FACTOR);
    let outliers = Outliers::default()
        .pause_base(outlier_pause.min(config.pause_max))
        .pause_max(config.pause_max);

    Ejection::default()
        .failures_max(config.failures_max)
        .pause_base(config.pause)
        .pause_max(config.pause_max)
        .share_max(config.share_max)
        .outliers(config.outliers.then_some(outliers))
}
