//! A filled registry with a service `web` that has as many instances as the registry has services,
//! and the changes that its callers see.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use callboard_tests::node::Node;
use http_body_util::Full;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};

use super::meter::own_thread;
use super::rows::{Writer, fill};

/// The calls of one round.
pub(super) const CALLS: usize = 200;
/// The changes of one round.
const CHANGES: usize = 10;

/// The instances of `web`, which one thread serves over HTTP/1.1 and gRPC.
pub(super) struct Callee {
    /// The thread that serves.
    pub(super) thread: i32,
    /// A token of the caller `shop`.
    pub(super) token: String,
    pub(super) ports: Vec<u16>,
    writer: Writer,
    changes: usize,
    _runtime: Runtime,
}

/// What changes while a caller runs.
#[derive(Debug, Clone, Copy)]
pub(super) enum Change {
    CheckOfInstance,
    WeightOfInstance,
    InstanceJoinsAndLeaves,
    OtherService,
    RuleOfOtherService,
    IntentionOfOtherService,
    KeyUnderPrefix,
}

impl Change {
    pub(super) const ALL: [Self; 7] = [
        Self::CheckOfInstance,
        Self::WeightOfInstance,
        Self::InstanceJoinsAndLeaves,
        Self::OtherService,
        Self::RuleOfOtherService,
        Self::IntentionOfOtherService,
        Self::KeyUnderPrefix,
    ];
}

impl Callee {
    pub(super) fn start(node: &Node, size: usize) -> Self {
        // Each instance has a listener, and each caller a connection to it.
        let maximum = getrlimit(Resource::Nofile).maximum;
        let all = Rlimit {
            current: maximum,
            maximum,
        };
        setrlimit(Resource::Nofile, all).expect("a soft limit can be raised");

        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build().unwrap();
        let thread = runtime.block_on(runtime.spawn(async { own_thread() }));
        let ports: Vec<u16> = (0..size).map(|_| runtime.block_on(listen())).collect();

        fill(node.http, size);
        let mut writer = Writer::open(node.http);
        for (number, port) in ports.iter().enumerate() {
            writer.put("/v1/catalog/register", &instance(number, *port));
            writer.put(&format!("/v1/kv/shop/{number}"), &number.into());
        }

        Self {
            thread: thread.unwrap(),
            token: caller_token(&mut writer),
            ports,
            writer,
            changes: 0,
            _runtime: runtime,
        }
    }

    /// Makes the changes of one round, so slowly that watchers get each by itself.
    pub(super) fn change(&mut self, change: Change) {
        for _ in 0..CHANGES {
            self.changes += 1;
            let (path, body) = self.request(change);
            self.writer.put(path, &body);
            std::thread::sleep(Duration::from_millis(60));
        }
    }

    fn request(&self, change: Change) -> (&'static str, Value) {
        const REGISTER: &str = "/v1/catalog/register";
        let is_undo = self.changes.is_multiple_of(2);
        let either = |done, undone| if is_undo { undone } else { done };
        let mut row = instance(0, self.ports[0]);

        match change {
            Change::CheckOfInstance => {
                row["Check"]["Status"] = either("critical", "passing").into();
                (REGISTER, row)
            }
            Change::WeightOfInstance => {
                row["Service"]["Weights"] = json!({"Passing": 1 + self.changes % 2, "Warning": 1});
                (REGISTER, row)
            }
            Change::InstanceJoinsAndLeaves => {
                let row = instance(self.ports.len(), self.ports[0]);
                if is_undo {
                    ("/v1/catalog/deregister", json!({"Node": row["Node"]}))
                } else {
                    (REGISTER, row)
                }
            }
            Change::OtherService => {
                let service = json!({"Service": "other", "Port": self.changes});
                let row = json!({"Node": "other", "Address": "192.0.2.1", "Service": service});
                (REGISTER, row)
            }
            Change::RuleOfOtherService => {
                let time = format!("{}s", self.changes);
                let entry =
                    json!({"Kind": "service-resolver", "Name": "fill-1", "ConnectTimeout": time});
                ("/v1/config", entry)
            }
            Change::IntentionOfOtherService => {
                let sources = json!([{"Name": "fill-0", "Action": either("deny", "allow")}]);
                let entry =
                    json!({"Kind": "service-intentions", "Name": "fill-1", "Sources": sources});
                ("/v1/config", entry)
            }
            Change::KeyUnderPrefix => ("/v1/kv/shop/0", self.changes.into()),
        }
    }
}

fn instance(number: usize, port: u16) -> Value {
    let id = format!("web-{number}");
    json!({
        "Node": id, "Address": "192.0.2.1",
        "Service": {"Service": "web", "ID": id, "Address": "127.0.0.1", "Port": port, "Tags": ["v1"]},
        "Check": {"CheckID": "up", "Name": "up", "ServiceID": id, "Status": "passing"},
    })
}

fn caller_token(writer: &mut Writer) -> String {
    let rules = r#"key_prefix "" { policy = "write" } session_prefix "" { policy = "write" }"#;
    writer.put("/v1/acl/policy", &json!({"Name": "shop", "Rules": rules}));

    let identities = json!([{"ServiceName": "shop"}]);
    let token = json!({"Policies": [{"Name": "shop"}], "ServiceIdentities": identities});
    let token = writer.put("/v1/acl/token", &token);
    token["SecretID"].as_str().unwrap().to_owned()
}

/// Starts an instance, and returns its port. Its response is a success in gRPC too.
async fn listen() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let respond = service_fn(|_request| async {
        let head = http::Response::builder().header("grpc-status", "0");
        Ok::<_, Infallible>(head.body(Full::<Bytes>::default()).unwrap())
    });

    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let server = auto::Builder::new(TokioExecutor::new());
                server.serve_connection(TokioIo::new(stream), respond).await
            });
        }
    });
    port
}
