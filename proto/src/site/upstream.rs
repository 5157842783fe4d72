//! Reads, from the settings of a unit, what it calls. A malformed value is left to the sidecar,
//! which names the mistake.

use serde_json::Value;

use super::description::{Unit, UnitKind};

/// A service that a unit calls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upstream {
    /// Its name, in lower case.
    pub service: String,
    /// The local address at which the unit offers it, if the file names one.
    pub listen: Option<String>,
    /// Whether it has TLS of its own, and so no sidecar that would ask for an intention.
    pub is_outside: bool,
}

impl Unit {
    /// The upstreams, and the services to which the routes of an edge lead.
    #[must_use]
    pub fn upstreams(&self) -> Vec<Upstream> {
        let list = |key| self.settings.get(key).and_then(Value::as_array);
        let routes = list("routes").filter(|_| self.kind == UnitKind::Edge);

        let direct = list("upstreams").into_iter().flatten().map(of_value);
        let routed = routes.into_iter().flatten().map(of_route);
        direct.chain(routed).flatten().collect()
    }
}

fn of_route(route: &Value) -> Option<Upstream> {
    match route {
        Value::String(text) => Some(of_text(text.split_once('=')?.1)),
        table => of_value(table.get("to")?),
    }
}

fn of_value(upstream: &Value) -> Option<Upstream> {
    if let Some(text) = upstream.as_str() {
        return Some(of_text(text));
    }

    let listen = upstream.get("listen").map(|address| match address {
        Value::String(text) => text.clone(),
        port => port.to_string(),
    });
    let has_tls_settings = upstream.get("tls_ca").or(upstream.get("tls_name"));
    Some(Upstream {
        service: upstream.get("service")?.as_str()?.to_ascii_lowercase(),
        listen,
        is_outside: upstream["tls"] == true || has_tls_settings.is_some(),
    })
}

/// Reads `NAME[=ADDRESS][,SETTING]…`.
fn of_text(text: &str) -> Upstream {
    let mut parts = text.split(',').map(str::trim);
    let first = parts.next().unwrap_or_default();
    let (service, listen) = match first.split_once('=') {
        Some((service, listen)) => (service, Some(listen.to_owned())),
        None => (first, None),
    };
    Upstream {
        service: service.to_ascii_lowercase(),
        listen,
        is_outside: parts.any(|setting| setting == "tls" || setting.starts_with("tls-")),
    }
}
