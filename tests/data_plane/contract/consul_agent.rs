//! A server that is as strict as a Consul agent: it refuses fields that it does not know, accepts
//! 200 connections from one address, and speaks HTTP/1.1 only.
//!
//! Its texts and headers are those of the recorded exchanges in `tests/node/wire/data`.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;

/// `limits.http_max_conns_per_client` of Consul.
const CONNECTIONS_MAX: usize = 200;

/// The fields that an agent accepts in a registration, in its checks, and in a heartbeat.
const SERVICE: [&str; 15] = [
    "ID",
    "Name",
    "Tags",
    "Address",
    "TaggedAddresses",
    "Meta",
    "Port",
    "SocketPath",
    "Check",
    "Checks",
    "Weights",
    "EnableTagOverride",
    "Kind",
    "Proxy",
    "Connect",
];
const CHECK: [&str; 28] = [
    "CheckID",
    "Name",
    "Notes",
    "Status",
    "ScriptArgs",
    "Interval",
    "Timeout",
    "TTL",
    "HTTP",
    "Method",
    "Header",
    "Body",
    "DisableRedirects",
    "TLSServerName",
    "TLSSkipVerify",
    "TCP",
    "TCPUseTLS",
    "UDP",
    "GRPC",
    "GRPCUseTLS",
    "H2PING",
    "H2PingUseTLS",
    "AliasNode",
    "AliasService",
    "SuccessBeforePassing",
    "FailuresBeforeWarning",
    "FailuresBeforeCritical",
    "DeregisterCriticalServiceAfter",
];
const HEARTBEAT: [&str; 2] = ["Status", "Output"];

/// The agent. Clones are the same one.
#[derive(Clone)]
pub(crate) struct ConsulAgent {
    pub(crate) address: SocketAddr,
    shared: Arc<Shared>,
}

struct Shared {
    // The instances of each service, with the index of the last change.
    services: Mutex<BTreeMap<String, (u64, Vec<Value>)>>,
    index: watch::Sender<u64>,
    heartbeats: Mutex<Vec<Instant>>,
    refused: Mutex<Vec<String>>,
    open: AtomicUsize,
    open_max: AtomicUsize,
}

/// Counts one connection while it is open.
struct Connection(Arc<Shared>);

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, SeqCst);
    }
}

impl ConsulAgent {
    pub(crate) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0")
            .await
            .expect("binding a free port succeeds");
        let address = listener
            .local_addr()
            .expect("a bound listener has an address");
        let shared = Arc::new(Shared {
            services: Mutex::default(),
            index: watch::Sender::new(10),
            heartbeats: Mutex::default(),
            refused: Mutex::default(),
            open: AtomicUsize::new(0),
            open_max: AtomicUsize::new(0),
        });
        let agent = Self { address, shared };
        tokio::spawn(agent.clone().accept(listener));
        agent
    }

    async fn accept(self, listener: TcpListener) {
        while let Ok((stream, _)) = listener.accept().await {
            let open = self.shared.open.fetch_add(1, SeqCst) + 1;
            self.shared.open_max.fetch_max(open, SeqCst);
            let connection = Connection(Arc::clone(&self.shared));
            if open > CONNECTIONS_MAX {
                self.shared
                    .refused
                    .lock()
                    .push(format!("connection {open}"));
                continue;
            }
            let agent = self.clone();
            tokio::spawn(async move {
                let service = service_fn(move |request| {
                    let agent = agent.clone();
                    async move { Ok::<_, hyper::Error>(agent.respond(request).await) }
                });
                // An error means that the client closed the connection, or does not speak HTTP/1.1.
                let _ = hyper::server::conn::http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), service)
                    .await;
                drop(connection);
            });
        }
    }

    /// Adds an instance as another client would.
    pub(crate) fn add(&self, service: &str, port: u16) {
        let row = json!({
            "ID": format!("{service}-{port}"),
            "Name": service,
            "Port": port,
            "Address": "127.0.0.1",
        });
        self.store(service, row);
    }

    fn store(&self, service: &str, row: Value) {
        let index = *self.shared.index.borrow() + 1;
        let mut services = self.shared.services.lock();
        let (modified, rows) = services.entry(service.to_owned()).or_default();
        rows.retain(|known| known["ID"] != row["ID"]);
        rows.push(row);
        *modified = index;
        drop(services);
        self.shared.index.send_replace(index);
    }

    /// Returns what the agent refused.
    pub(crate) fn refused(&self) -> Vec<String> {
        self.shared.refused.lock().clone()
    }

    /// Returns how many heartbeats were accepted, and the longest time between two.
    pub(crate) fn heartbeats(&self) -> (usize, Duration) {
        let heartbeats = self.shared.heartbeats.lock();
        let pauses = heartbeats.windows(2).map(|pair| pair[1] - pair[0]);
        (heartbeats.len(), pauses.max().unwrap_or_default())
    }

    /// Returns the largest number of connections that were open at once.
    pub(crate) fn connections_max(&self) -> usize {
        self.shared.open_max.load(SeqCst)
    }

    async fn respond(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let (head, body) = request.into_parts();
        let body = body
            .collect()
            .await
            .map(|body| body.to_bytes())
            .unwrap_or_default();
        let path = head.uri.path().to_owned();
        let query = head.uri.query().unwrap_or_default().to_owned();
        let response = match (head.method, path.as_str()) {
            (Method::PUT, path) => self.write(path, &body),
            (Method::GET, path) => match path.strip_prefix("/v1/health/service/") {
                Some(service) => return self.health(service, &query).await,
                None => self.read(path),
            },
            _ => Err((StatusCode::NOT_FOUND, String::new())),
        };
        let (status, text) = response.map_or_else(|refused| refused, |text| (StatusCode::OK, text));
        if status == StatusCode::BAD_REQUEST {
            self.shared.refused.lock().push(format!("{path}: {text}"));
        }
        reply(status, None, text)
    }

    fn write(&self, path: &str, body: &[u8]) -> Result<String, (StatusCode, String)> {
        if path == "/v1/agent/service/register" {
            let row = decode(body, &SERVICE)?;
            for check in row["Check"].as_object().into_iter().chain(
                row["Checks"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .filter_map(Value::as_object),
            ) {
                known(check.keys(), &CHECK)?;
            }
            self.store(row["Name"].as_str().unwrap_or_default(), row.clone());
            return Ok(String::new());
        }
        if let Some(check) = path.strip_prefix("/v1/agent/check/update/") {
            decode(body, &HEARTBEAT)?;
            let id = check.replace("%3A", ":");
            let id = id.strip_prefix("service:").unwrap_or(&id);
            self.find(id)
                .ok_or_else(|| (StatusCode::NOT_FOUND, format!("Unknown check ID {check:?}")))?;
            self.shared.heartbeats.lock().push(Instant::now());
            return Ok(String::new());
        }
        if let Some(id) = path.strip_prefix("/v1/agent/service/deregister/") {
            let row = self
                .find(id)
                .ok_or_else(|| (StatusCode::NOT_FOUND, format!("Unknown service ID {id:?}")))?;
            let mut services = self.shared.services.lock();
            let (_, rows) = services
                .entry(row["Name"].as_str().unwrap_or_default().to_owned())
                .or_default();
            rows.retain(|known| known["ID"] != row["ID"]);
            return Ok(String::new());
        }
        Err((StatusCode::NOT_FOUND, String::new()))
    }

    fn find(&self, id: &str) -> Option<Value> {
        let services = self.shared.services.lock();
        let own_id = |row: &Value| row["ID"].as_str().or(row["Name"].as_str()) == Some(id);
        services
            .values()
            .flat_map(|(_, rows)| rows)
            .find(|row| own_id(row))
            .cloned()
    }

    fn read(&self, path: &str) -> Result<String, (StatusCode, String)> {
        if let Some(id) = path.strip_prefix("/v1/agent/service/") {
            let row = self
                .find(id)
                .ok_or_else(|| (StatusCode::NOT_FOUND, format!("unknown service ID: {id}")))?;
            return Ok(shown(&row).to_string());
        }
        // Without the right to read them.
        let denied = "Permission denied: token with AccessorID \
                      '00000000-0000-0000-0000-000000000002' lacks permission";
        if path.starts_with("/v1/config/") {
            Err((StatusCode::FORBIDDEN, denied.to_owned()))
        } else {
            Err((StatusCode::NOT_FOUND, String::new()))
        }
    }

    async fn health(&self, service: &str, query: &str) -> Response<Full<Bytes>> {
        let parameter = |name: &str| {
            query
                .split('&')
                .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
        };
        let seen = parameter("index").and_then(|index| index.parse::<u64>().ok());
        let wait = parameter("wait")
            .and_then(|wait| wait.strip_suffix("ms")?.parse().ok())
            .map(Duration::from_millis);
        let mut changed = self.shared.index.subscribe();
        let find = || {
            self.shared
                .services
                .lock()
                .get(service)
                .cloned()
                .unwrap_or((1, Vec::new()))
        };
        let news = async {
            while find().0 <= seen.unwrap_or_default() && changed.changed().await.is_ok() {}
        };
        // The wait ends without news.
        let _ = tokio::time::timeout(wait.unwrap_or(Duration::from_secs(300)), news).await;
        let (index, rows) = find();
        let entry = |row: &Value| {
            json!({
                "Node": {"ID": "", "Node": "agent", "Address": "127.0.0.1", "Datacenter": "dc1"},
                "Service": shown(row),
                "Checks": [
                    {
                        "Node": "agent",
                        "CheckID": "serfHealth",
                        "Name": "Serf Health Status",
                        "Status": "passing",
                    },
                ],
            })
        };
        let entries: Vec<Value> = rows.iter().map(entry).collect();
        reply(
            StatusCode::OK,
            Some(index),
            Value::from(entries).to_string(),
        )
    }
}

/// An instance in the form of responses.
fn shown(row: &Value) -> Value {
    let id = if row["ID"].is_null() {
        &row["Name"]
    } else {
        &row["ID"]
    };
    let or = |name: &str, default: Value| {
        if row[name].is_null() {
            default
        } else {
            row[name].clone()
        }
    };
    json!({
        "ID": id,
        "Service": row["Name"],
        "Tags": or("Tags", json!([])),
        "Meta": or("Meta", json!({})),
        "Port": or("Port", json!(0)),
        "Address": or("Address", json!("")),
        "EnableTagOverride": false,
        "Weights": or("Weights", json!({"Passing": 1, "Warning": 1})),
        "Datacenter": "dc1",
    })
}

fn decode(body: &[u8], accepted: &[&str]) -> Result<Value, (StatusCode, String)> {
    let wrong = |error| {
        (
            StatusCode::BAD_REQUEST,
            format!("Request decode failed: {error}"),
        )
    };
    let value: Value = serde_json::from_slice(body).map_err(wrong)?;
    known(
        value
            .as_object()
            .into_iter()
            .flat_map(|object| object.keys()),
        accepted,
    )?;
    Ok(value)
}

fn known<'a>(
    fields: impl Iterator<Item = &'a String>,
    accepted: &[&str],
) -> Result<(), (StatusCode, String)> {
    match fields
        .into_iter()
        .find(|field| !accepted.contains(&field.as_str()))
    {
        Some(field) => Err((
            StatusCode::BAD_REQUEST,
            format!("Request decode failed: json: unknown field \"{field}\""),
        )),
        None => Ok(()),
    }
}

fn reply(status: StatusCode, index: Option<u64>, text: String) -> Response<Full<Bytes>> {
    let mut response = Response::builder().status(status);
    if let Some(index) = index {
        response = response
            .header("X-Consul-Index", index)
            .header("X-Consul-KnownLeader", "true");
        response = response.header("X-Consul-LastContact", "0");
    }
    response
        .body(Full::from(text))
        .expect("the headers are valid")
}

/// An application with 260 watched services stays registered for a minute of heartbeats, and every
/// watch is updated.
#[test]
#[ignore = "slow: cargo verify"]
fn a_strict_agent_keeps_an_application_passing() {
    crate::contract::block_on(async {
        use callboard::proto::definition::Figures;
        use callboard::{Client, Service};

        let agent = ConsulAgent::start().await;
        assert!(IpAddr::is_loopback(&agent.address.ip()));
        let names: Vec<String> = (0..260).map(|n| format!("service-{n}")).collect();
        for name in &names {
            agent.add(name, 1);
        }
        let client = Client::builder()
            .server(agent.address.to_string())
            .build()
            .expect("the settings are valid");
        let limits = callboard::proto::api::check::CheckRequest {
            pid: Some(1),
            ..Default::default()
        };
        let me = client
            .register(Service::new("web").port(80).limits(limits))
            .await
            .expect("registering succeeds");
        me.report(Figures {
            throughput: Some(7.0),
            ..Figures::default()
        });
        let mut watches: Vec<_> = names
            .iter()
            .map(|name| client.watch(name).expect("the name is valid"))
            .collect();
        for watch in &mut watches {
            watch
                .ready(1, crate::contract::TIME_MAX * 2)
                .await
                .expect("the instance is found in time");
        }
        // Of more queries than connections each has its turn.
        for name in &names {
            agent.add(name, 2);
        }
        let begun = Instant::now();
        for watch in &mut watches {
            watch
                .ready(2, crate::contract::TIME_MAX * 2)
                .await
                .expect("the second instance is found in time");
        }
        println!(
            "figure: all of {} watches updated after {:.1?}",
            watches.len(),
            begun.elapsed()
        );
        // At a third of the TTL, 18 heartbeats take a minute.
        let minute = me.wait_for(|state| state.beats >= 18);
        tokio::time::timeout(Duration::from_secs(120), minute)
            .await
            .expect("the heartbeats are sent in time");
        let (heartbeats, pause) = agent.heartbeats();
        assert!(
            heartbeats >= 18 && pause < Duration::from_secs(10),
            "{heartbeats} heartbeats, {pause:?} between two"
        );
        assert_eq!(agent.refused(), Vec::<String>::new());
        println!(
            "figure: at most {} connections for 260 watches",
            agent.connections_max()
        );
        client.shutdown().await;
        assert!(agent.find("web").is_none(), "the instance was deregistered");
    });
}
