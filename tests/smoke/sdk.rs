//! "From Rust": axum servers register themselves, and a client calls them by name.

use axum::Router;
use axum::routing::get;
use callboard::axum::{Serving, serve};
use callboard::balance::Policy;
use callboard::{Client, Service};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::cluster::Cluster;
use crate::responses::wait_for_even_spread;

/// A Rust program with the SDK. It serves and calls the service `greeter`.
pub(crate) struct Program {
    client: Client,
    runtime: Runtime,
}

impl Program {
    pub(crate) fn start(cluster: &Cluster) -> Program {
        let runtime = Runtime::new().unwrap();
        let builder = Client::builder().servers(cluster.urls());
        let client = runtime.block_on(async { builder.build() }).unwrap();
        Program { client, runtime }
    }

    /// Starts an instance that responds with its name.
    pub(crate) fn serve(&self, name: &'static str) -> Serving {
        self.runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let router = Router::new().route("/hello", get(move || async move { name }));
            let server = serve(listener, router).register(&self.client, Service::new("greeter"));
            server.start().await.unwrap()
        })
    }

    /// Returns a function that makes one call, and returns the body of its response.
    pub(crate) fn caller(&self) -> impl FnMut() -> String {
        let _context = self.runtime.enter();
        let greeter = self
            .client
            .service_with("greeter", Policy::RoundRobin, Default::default())
            .unwrap();

        move || {
            self.runtime.block_on(async {
                let response = greeter.get("/hello").send().await.unwrap();
                assert_eq!(response.status(), 200);
                response.text().await.unwrap()
            })
        }
    }
}

#[test]
fn calls_follow_the_instances_as_they_come_and_go() {
    let cluster = Cluster::start();
    let program = Program::start(&cluster);
    let first = program.serve("first");
    cluster.wait_for_instances("greeter", 1);

    let mut call = program.caller();
    wait_for_even_spread(&["first"], &mut call);

    let _second = program.serve("second");
    wait_for_even_spread(&["first", "second"], &mut call);

    let drained = program.runtime.block_on(first.drain());
    assert!(drained.finished && drained.deregistered, "{drained:?}");
    cluster.wait_for_instances("greeter", 1);
    wait_for_even_spread(&["second"], &mut call);
}
