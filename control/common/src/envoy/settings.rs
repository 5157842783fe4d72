//! Reads the settings of one proxy: those that take effect, and a note for each of the others.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::{NonZeroU16, NonZeroU32};
use std::time::Duration;

use callboard_proto::api::decode::{Unknown, from_value};
use callboard_proto::api::proxy::{ProxyRequest, Upstream};
use callboard_proto::config_entry::{UpstreamConfig, central};
use callboard_proto::enforce::IncomingHttp;
use serde_json::{Value, json};

use super::fields::{Fields, elements, is_set};
use super::tls::MeshTls;

/// The only extension that cannot protect traffic.
const LOGGING: &str = "builtin/otel-access-logging";

/// The config entries that apply to a proxy, in the form of responses; null where there is none.
#[derive(Debug)]
pub struct Entries {
    /// `proxy-defaults`.
    pub proxies: Value,
    /// `service-defaults` of the proxied service.
    pub service: Value,
    /// `mesh`.
    pub mesh: Value,
}

/// The settings that take effect.
#[derive(Debug, Default)]
pub struct ProxySettings {
    /// The protocol of the application; empty for TCP.
    pub protocol: String,
    /// The address for callers, instead of the registered one.
    pub bind_address: Option<IpAddr>,
    /// The port for callers, instead of the registered one.
    pub bind_port: Option<NonZeroU16>,
    /// The timeout of connecting to the application.
    pub connect_timeout: Option<Duration>,
    /// The timeout of a request to the application; zero for none.
    pub request_timeout: Duration,
    /// How long a caller's request or TCP connection may be silent; zero for no limit.
    pub idle_timeout: Option<Duration>,
    /// The maximum number of connections of callers.
    pub connections_max: Option<NonZeroU32>,
    /// The address for Envoy's metrics.
    pub prometheus: Option<SocketAddr>,
    /// Paths that are served without mutual TLS.
    pub exposed: Vec<ExposedPath>,
    /// The upstreams that get a listener.
    pub upstreams: Vec<UpstreamSettings>,
    /// Versions and cipher suites.
    pub tls: MeshTls,
    /// How the requests of callers are prepared.
    pub incoming_http: IncomingHttp,
    /// Whether all callers are denied, because a setting that may protect the service cannot be
    /// enforced.
    pub denies_callers: bool,
    /// The settings that do not take effect, each with its consequence.
    pub notes: BTreeSet<String>,
}

/// A path of the application that is served outside the mesh.
#[derive(Debug)]
pub struct ExposedPath {
    /// The exact path.
    pub path: String,
    /// The port of the proxy.
    pub listener_port: u16,
    /// The port of the application.
    pub local_port: u16,
    /// `http` or `http2`.
    pub protocol: String,
}

/// An upstream that gets a listener.
#[derive(Debug)]
pub struct UpstreamSettings {
    /// The called service; in another datacenter `NAME.service.DATACENTER.consul`.
    pub service: String,
    /// Where the application calls it.
    pub socket: Socket,
    /// Its protocol, and the limits that the registration sets.
    pub config: UpstreamConfig,
}

/// The socket of an upstream's listener.
#[derive(Debug, PartialEq, Eq)]
pub enum Socket {
    /// A TCP port.
    Port(SocketAddr),
    /// A Unix socket and its file mode; 0 leaves the mode to the umask.
    Unix(String, u32),
}

impl ProxySettings {
    /// Works out the settings of an Envoy proxy from its registration and the config entries that
    /// apply to it.
    ///
    /// A setting that cannot take effect gets a note for the operator. If it may protect traffic,
    /// the proxy also denies its callers or closes its upstreams.
    #[must_use]
    pub fn read(proxy: &ProxyRequest, entries: &Entries, datacenter: &str) -> ProxySettings {
        let mut merged = json!(proxy);
        central::merge(&mut merged, Some(&entries.proxies), Some(&entries.service));

        let mut settings = ProxySettings::default();
        settings.read_config(&merged["Config"]);
        settings.read_exposed(&merged["Expose"]);

        for (number, upstream) in proxy.upstreams.iter().enumerate() {
            if let Err(reason) =
                settings.read_upstream(upstream, &merged["Upstreams"][number]["Config"], datacenter)
            {
                settings.notes.insert(format!(
                    "upstream {:?} is closed: {reason}",
                    upstream.destination_name
                ));
            }
        }

        // All three lists are read. In the merged settings, a proxy's own extensions hide those of
        // the entries, which may protect traffic too.
        let lists = [
            &proxy.envoy_extensions,
            &entries.proxies["EnvoyExtensions"],
            &entries.service["EnvoyExtensions"],
        ];
        for extension in lists.into_iter().flat_map(elements) {
            settings.read_extension(extension);
        }

        // TLS limits that cannot be read cannot be enforced, so both directions close.
        settings.incoming_http = IncomingHttp::stored(entries.mesh.get("HTTP"));
        match MeshTls::read(&entries.mesh["TLS"]) {
            Ok(tls) => settings.tls = tls,
            Err(reason) => {
                settings.deny_callers(&reason);
                settings.close_upstreams(&reason);
            }
        }

        settings.note_others(&merged, entries);
        settings
    }

    fn ignore(&mut self, place: &str, names: impl IntoIterator<Item: std::fmt::Display>) {
        self.notes.extend(
            names
                .into_iter()
                .map(|name| format!("{place}{name} is ignored")),
        );
    }

    fn deny_callers(&mut self, reason: &str) {
        self.denies_callers = true;
        self.notes
            .insert(format!("all callers are denied: {reason}"));
    }

    fn close_upstreams(&mut self, reason: &str) {
        self.upstreams.clear();
        self.notes
            .insert(format!("all upstreams are closed: {reason}"));
    }

    fn read_config(&mut self, config: &Value) {
        let mut config = Fields::of(config);
        let mut time = |name| {
            config
                .parsed::<u32>(name)
                .map(|time| Duration::from_millis(time.into()))
        };
        self.connect_timeout = time("local_connect_timeout_ms").filter(|time| !time.is_zero());
        self.request_timeout = time("local_request_timeout_ms").unwrap_or_default();
        self.idle_timeout = time("local_idle_timeout_ms");

        self.protocol = protocol(&mut config);
        self.bind_address = config.take_if("bind_address", |value| ip(value.as_str()?));
        self.bind_port = config.parsed("bind_port");
        self.connections_max = config.parsed("max_inbound_connections");
        self.prometheus = config.parsed("envoy_prometheus_bind_addr");

        // These replace Envoy's configuration, and may be what protects the service.
        for name in ["envoy_public_listener_json", "envoy_local_cluster_json"] {
            if is_set(&config.take(name)) {
                self.deny_callers(&format!("Config.{name} is not supported"));
            }
        }
        self.ignore("Config.", config.rest());
    }

    fn read_exposed(&mut self, expose: &Value) {
        let mut expose = Fields::of(expose);
        for (number, path) in elements(&expose.take("Paths")).iter().enumerate() {
            match exposed_path(path) {
                Some(path) => self.exposed.push(path),
                None => self.ignore("the invalid Expose.", [format!("Paths[{number}]")]),
            }
        }
        self.ignore("Expose.", expose.rest());
    }

    /// Adds the settings for the listener of one upstream, or says why it gets no listener.
    /// `merged` is the upstream's `Config` with the settings of `service-defaults` merged in.
    fn read_upstream(
        &mut self,
        upstream: &Upstream,
        merged: &Value,
        datacenter: &str,
    ) -> Result<(), String> {
        if upstream.destination_type == "prepared_query" {
            return Err("prepared queries are not supported".to_owned());
        }

        let mut registered = Fields::of(&upstream.config);
        let mut merged = Fields::of(merged);
        // These replace a whole listener or cluster of Envoy. A generated one may lack what they
        // enforce, so the upstream is closed instead.
        for name in ["envoy_listener_json", "envoy_cluster_json"] {
            if is_set(&registered.take(name)) || is_set(&merged.take(name)) {
                return Err(format!("Config.{name} is not supported"));
            }
        }

        // Only the registration's own limits are read here. Those of the merged form, in whatever
        // spelling, are taken only so that they are not reported as ignored.
        let mut limits = json!({});
        for name in ["connect_timeout_ms", "limits", "passive_health_check"] {
            limits[name] = registered.take(name);
            while !merged.take(name).is_null() {}
        }
        let limits = from_value(limits, Unknown::Ignore)
            .map_err(|error| format!("Config.{}", error.detail()))?;
        let mut config = UpstreamConfig {
            protocol: protocol(&mut merged),
            ..limits
        };

        let service = if upstream.datacenter.is_empty()
            || upstream.datacenter.eq_ignore_ascii_case(datacenter)
        {
            upstream.destination_name.clone()
        } else {
            callboard_proto::spill::in_datacenter(&upstream.destination_name, &upstream.datacenter)
        };
        let socket = socket(upstream)?;
        if self.upstreams.iter().any(|other| other.socket == socket) {
            return Err("another upstream has its address".to_owned());
        }

        let place = format!("upstream {service:?}: ");
        // Listeners for the same service share its Envoy clusters, so the first `Config` applies to
        // all of them.
        if let Some(first) = self
            .upstreams
            .iter()
            .find(|other| other.service == service && other.config != config)
        {
            config = first.config.clone();
            self.ignore(
                &place,
                ["a Config that differs from the first one for this service"],
            );
        }

        self.ignore(&format!("{place}Config."), merged.rest());
        self.ignore(
            &place,
            is_set(&upstream.mesh_gateway).then_some("MeshGateway"),
        );
        self.upstreams.push(UpstreamSettings {
            service,
            socket,
            config,
        });
        Ok(())
    }

    /// No extension is supported. One that may protect traffic closes the direction that it names,
    /// or both if it names none. For `builtin/ext-authz`, the default is inbound.
    fn read_extension(&mut self, extension: &Value) {
        let mut extension = Fields::of(extension);
        let name: String = extension.parsed("Name").unwrap_or_default();
        if name == LOGGING && !is_set(&extension.take("Required")) {
            return self.ignore("EnvoyExtensions: ", [name]);
        }

        let mut arguments = Fields::of(&extension.take("Arguments"));
        let side: Option<String> = arguments
            .parsed("ListenerType")
            .or_else(|| arguments.parsed("Listener"));
        let side = side
            .as_deref()
            .or((name == "builtin/ext-authz").then_some("inbound"));

        let reason = format!("EnvoyExtensions: {name} is not supported");
        if side != Some("outbound") {
            self.deny_callers(&reason);
        }
        if side != Some("inbound") {
            self.close_upstreams(&reason);
        }
    }

    /// Adds a note for each field that is set but never takes effect. Ignoring these fields lets no
    /// additional caller in, so nothing is closed.
    fn note_others(&mut self, merged: &Value, entries: &Entries) {
        let unused: [(&str, &Value, &[&str]); 4] = [
            (
                "",
                merged,
                &["MeshGateway", "TransparentProxy", "AccessLogs"],
            ),
            (
                "proxy-defaults: ",
                &entries.proxies,
                &["FailoverPolicy", "PrioritizeByLocality"],
            ),
            (
                "service-defaults: ",
                &entries.service,
                &["RateLimits", "Destination", "ExternalSNI"],
            ),
            (
                "mesh: ",
                &entries.mesh,
                &[
                    "TransparentProxy",
                    "AllowEnablingPermissiveMutualTLS",
                    "ValidateClusters",
                    "Peering",
                ],
            ),
        ];
        for (place, object, names) in unused {
            self.ignore(place, names.iter().filter(|name| is_set(&object[**name])));
        }

        // Of each of these, one value is what the proxy does anyway.
        for (name, supported) in [("Mode", "direct"), ("MutualTLSMode", "strict")] {
            self.ignore(
                "",
                (is_set(&merged[name]) && merged[name] != supported).then_some(name),
            );
        }
    }
}

fn protocol(fields: &mut Fields) -> String {
    fields
        .parsed::<String>("protocol")
        .unwrap_or_default()
        .to_ascii_lowercase()
}

fn ip(text: &str) -> Option<IpAddr> {
    if text == "localhost" {
        Some(Ipv4Addr::LOCALHOST.into())
    } else {
        text.parse().ok()
    }
}

fn exposed_path(value: &Value) -> Option<ExposedPath> {
    let mut fields = Fields::of(value);
    Some(ExposedPath {
        path: fields
            .parsed::<String>("Path")
            .filter(|path| path.starts_with('/'))?,
        listener_port: fields.parsed::<NonZeroU16>("ListenerPort")?.get(),
        local_port: fields.parsed::<NonZeroU16>("LocalPathPort")?.get(),
        protocol: match protocol(&mut fields).as_str() {
            "" | "http" => "http".to_owned(),
            "http2" => "http2".to_owned(),
            _ => return None,
        },
    })
}

fn socket(upstream: &Upstream) -> Result<Socket, &'static str> {
    if !upstream.local_bind_socket_path.is_empty() {
        let mode = match upstream.local_bind_socket_mode.as_str() {
            "" => Some(0),
            mode => u32::from_str_radix(mode, 8)
                .ok()
                .filter(|mode| (1..=0o777).contains(mode)),
        };
        let mode = mode.ok_or("LocalBindSocketMode is not an octal file mode such as 0600")?;
        return Ok(Socket::Unix(upstream.local_bind_socket_path.clone(), mode));
    }
    let address = match upstream.local_bind_address.as_str() {
        "" => Ipv4Addr::LOCALHOST.into(),
        address => ip(address).ok_or("LocalBindAddress is not an IP address")?,
    };
    match upstream.local_bind_port {
        0 => Err("it has no LocalBindPort"),
        port => Ok(Socket::Port(SocketAddr::new(address, port))),
    }
}
