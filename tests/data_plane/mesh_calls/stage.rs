//! Applications for HTTP and TCP, and the SDK and the sidecar in front of them and as their
//! callers.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use callboard::balance::Policy;
use callboard::call::HttpSettings;
use callboard::{Client, Service};
use callboard_tests::http::Http;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::port::free_port;
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tower::BoxError;

pub(super) use crate::upstreams::stage::{LIMIT, Sidecar};

/// The result of a successful call with either protocol.
pub(super) const GREETING: &str = "hello there";

pub(super) struct Stage {
    pub(super) http: Http,
    pub(super) runtime: Runtime,
    /// The client agent of a cluster with access control.
    guarded: Option<Node>,
}

impl Stage {
    pub(super) fn at(http: Http) -> Self {
        Self {
            http,
            runtime: Runtime::new().unwrap(),
            guarded: None,
        }
    }

    /// Starts a server and a client agent that deny by default. Everything else uses the agent.
    pub(super) fn guarded(dir: &Path, grpc_port: u16) -> Self {
        let tokens = json!({"initial_management": MANAGEMENT, "agent": MANAGEMENT});
        let settings =
            json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}});
        let file = dir.join("acl.json");
        std::fs::write(&file, settings.to_string()).unwrap();
        let agent = Node::client_agent(&[
            "-config-file",
            file.to_str().unwrap(),
            "-grpc-port",
            &grpc_port.to_string(),
        ]);
        let stage = Self::at(agent.http.with_token(MANAGEMENT));
        Self {
            guarded: Some(agent),
            ..stage
        }
    }

    /// Creates a token with the identity of a service, if there is access control.
    pub(super) fn token(&self, service: &str) -> Option<String> {
        self.guarded.as_ref()?;
        let token = self.http.put_json(
            "/v1/acl/token",
            &json!({"ServiceIdentities": [{"ServiceName": service}]}),
        );
        token.json()["SecretID"].as_str().map(str::to_owned)
    }

    pub(super) fn client(&self, service: &str) -> Client {
        let builder = Client::builder().server(self.http.address.to_string());
        match self.token(service) {
            Some(token) => builder.token(token),
            None => builder,
        }
        .build()
        .unwrap()
    }

    pub(super) fn sidecar(&self, service: &str, settings: &str) -> Sidecar {
        let token = self
            .token(service)
            .map(|token| ("CONSUL_HTTP_TOKEN", token));
        Sidecar::at(
            self.http.address,
            &format!("threads = 1\n{settings}"),
            |command| command.envs(token),
        )
    }

    /// Starts a sidecar that checks the application on a port. `more` are further settings.
    pub(super) fn behind_sidecar(
        &self,
        service: &str,
        port: u16,
        protocol: &str,
        more: &str,
    ) -> Sidecar {
        let check = if protocol == "tcp" {
            "check_tcp = true"
        } else {
            "check_http = '/'"
        };
        let settings = format!(
            "service = {{ name = '{service}', port = {port}, {check} }}
            inbound.listen = '127.0.0.1:0'\ninbound.mesh = true\ninbound.protocol = \
             '{protocol}'\n{more}"
        );
        self.sidecar(service, &settings)
    }

    /// Starts a sidecar with an upstream for each service and protocol.
    pub(super) fn calling_sidecar(
        &self,
        service: &str,
        upstreams: &[(&str, &str)],
        more: &str,
    ) -> Sidecar {
        let list: Vec<_> = upstreams
            .iter()
            .map(|(name, protocol)| format!("{name}=0,protocol={protocol}"))
            .collect();
        let own = format!("service = {{ name = '{service}', port = {} }}", free_port());
        self.sidecar(
            service,
            &format!("{own}\ncalls.mesh = true\nupstreams = {list:?}\n{more}"),
        )
    }

    /// Starts an application without TLS, and returns its port.
    pub(super) fn application(&self, protocol: &'static str) -> u16 {
        self.listen(move |stream| serve(stream, protocol))
    }

    /// Starts an application that accepts mutual TLS itself, and returns its port.
    pub(super) fn mesh_application(&self, service: &str, protocol: &'static str) -> u16 {
        let mesh = self
            .runtime
            .block_on(self.client(service).mesh(service))
            .unwrap();
        self.listen(move |stream| {
            let mesh = mesh.clone();
            async move { serve(mesh.accept(stream).await?, protocol).await }
        })
    }

    /// Registers an instance with the SDK, for the life of the stage.
    pub(super) fn register(&self, service: Service) {
        let registered = self
            .runtime
            .block_on(self.client(service.name()).register(service))
            .unwrap();
        self.runtime.spawn(async move {
            let _registered = registered;
            std::future::pending::<()>().await;
        });
    }

    pub(super) fn listen<F>(&self, serve: impl Fn(TcpStream) -> F + Send + 'static) -> u16
    where
        F: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let listener = self
            .runtime
            .block_on(TcpListener::bind("127.0.0.1:0"))
            .unwrap();
        let port = listener.local_addr().unwrap().port();
        self.runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream));
            }
        });
        port
    }

    pub(super) fn call_by_sdk(
        &self,
        caller: &str,
        service: &str,
        protocol: &str,
    ) -> Result<String, BoxError> {
        let client = self.client(caller);
        self.in_time(async {
            let mesh = client.mesh(caller).await?;
            if protocol == "tcp" {
                return talk(client.connect_mesh(&mesh, service).await?).await;
            }
            let settings = HttpSettings::default().tls(mesh.calls_to(service)?);
            Ok(client
                .service_with(service, Policy::default(), settings)?
                .get("/")
                .send()
                .await?
                .text()
                .await?)
        })
    }

    /// Calls the local port of a proxy.
    pub(super) fn call(&self, port: SocketAddr, protocol: &str) -> Result<String, BoxError> {
        match protocol {
            "tcp" => self.in_time(async { talk(TcpStream::connect(port).await?).await }),
            _ => Ok(Http::new(port).request("GET", "/", b"")?.text()),
        }
    }

    /// Runs a command with a token. Returns its exit code, and its output on one line.
    pub(super) fn command_as(&self, token: &str, line: &str) -> (i32, String) {
        let mut command = Command::new(binaries::control());
        command.args(line.split(' '));
        command.env("CONSUL_HTTP_ADDR", self.http.address.to_string());
        let output = command.env("CONSUL_HTTP_TOKEN", token).output().unwrap();

        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let words: Vec<_> = text.split_whitespace().collect();
        (output.status.code().unwrap(), words.join(" "))
    }

    /// Returns what a command prints for the management token.
    pub(super) fn output(&self, line: &str) -> String {
        self.command_as(MANAGEMENT, line).1
    }

    /// Repeats `call` and a command until its output has all the texts, and returns that.
    #[track_caller]
    pub(super) fn until_shown(&self, line: &str, texts: &[&str], call: impl Fn()) -> String {
        let mut shown = String::new();
        let is_shown = wait::within(LIMIT, || {
            (0..5).for_each(|_| call());
            shown = self.output(line);
            texts.iter().all(|text| shown.contains(text)).then_some(())
        });
        assert!(is_shown.is_some(), "{texts:?} in {shown}");
        shown
    }

    /// Waits until the blocking queries at the agent have neither begun nor ended for a second.
    pub(super) fn until_watches_are_open(&self) {
        let agent = self.guarded.as_ref().unwrap();
        let mut last = (None, Instant::now());
        wait::until_true("open watches", LIMIT, || {
            let waiters = agent.metric("callboard_watch_waiters");
            if waiters != last.0 {
                last = (waiters, Instant::now());
            }
            waiters > Some(0.0) && last.1.elapsed() > Duration::from_secs(1)
        });
    }

    /// Returns the problems of the cluster.
    pub(super) fn problems(&self) -> Vec<Value> {
        let report = self.http.get("/v1/status/problems").ok().json();
        report["Problems"].as_array().unwrap().clone()
    }

    pub(super) fn in_time<T>(&self, work: impl Future<Output = T>) -> T {
        self.runtime.block_on(async {
            tokio::time::timeout(LIMIT, work)
                .await
                .expect("the call ends")
        })
    }
}

/// Repeats a call until its result ends with a text.
pub(super) fn until_ends_with(what: &str, end: &str, call: impl Fn() -> Result<String, BoxError>) {
    let mut last = Ok(String::new());
    let reached = wait::within(LIMIT, || {
        last = call();
        last.as_ref()
            .is_ok_and(|text| text.ends_with(end))
            .then_some(())
    });
    assert!(reached.is_some(), "{what}: {last:?}");
}

pub(super) fn until_greeted(what: &str, call: impl Fn() -> Result<String, BoxError>) {
    until_ends_with(what, GREETING, call);
}

/// With TCP the server speaks first, and repeats what it has received after the client's
/// half-close.
async fn serve(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    protocol: &str,
) -> Result<(), BoxError> {
    if protocol == "tcp" {
        stream.write_all(b"hello ").await?;
        stream.flush().await?;
        let mut received = Vec::new();
        stream.read_to_end(&mut received).await?;
        stream.write_all(&received).await?;
        return Ok(stream.shutdown().await?);
    }
    let respond = hyper::service::service_fn(|_| async {
        http::Response::builder().body(GREETING.to_owned())
    });
    let stream = hyper_util::rt::TokioIo::new(stream);
    Ok(hyper::server::conn::http1::Builder::new()
        .serve_connection(stream, respond)
        .await?)
}

async fn talk(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> Result<String, BoxError> {
    let mut received = vec![0; 6];
    stream.read_exact(&mut received).await?;
    stream.write_all(b"there").await?;
    stream.shutdown().await?;
    stream.read_to_end(&mut received).await?;
    // Latin-1, because a header of the PROXY protocol is not UTF-8.
    Ok(received.into_iter().map(char::from).collect())
}
