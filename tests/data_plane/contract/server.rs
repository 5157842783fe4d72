//! The servers of the suite: the SDK's testing kit, the control node as a program, Consul, and an
//! external one.
//!
//! Cases only use this trait, so they never depend on the kind of server.

use callboard::testing::Registry;
use callboard::{Client, ClientBuilder};
use callboard_tests::consul::Consul;
use callboard_tests::needs;
use callboard_tests::node::Node;

/// The environment variable with the address of an external server, `http://host:port`. The suite
/// writes to it, under unique names.
pub(crate) const ADDRESS_VARIABLE: &str = "CALLBOARD_CONTRACT_ADDR";

/// What a case requires of a server.
pub(crate) trait Server {
    /// Returns a client builder with the address of the server.
    fn builder(&self) -> ClientBuilder;

    /// Deletes all data of the server, so that its index starts again.
    fn lose_data(&mut self);

    /// The statuses for the update of an unknown check, and for the deregistration of an unknown
    /// instance.
    fn unknown_id_statuses(&self) -> [u16; 2] {
        [404, 404]
    }

    /// Creates a client with default settings.
    fn client(&self) -> Client {
        self.builder().build().expect("the settings are valid")
    }
}

/// The SDK's testing kit, listening on a port.
pub(crate) struct Kit {
    registry: Registry,
    address: String,
}

impl Kit {
    pub(crate) async fn start() -> Self {
        let registry = Registry::start();
        let address = registry.listen().await.expect("listening succeeds");
        Self {
            registry,
            address: address.to_string(),
        }
    }
}

impl Server for Kit {
    fn builder(&self) -> ClientBuilder {
        Client::builder().server(&self.address)
    }

    fn lose_data(&mut self) {
        self.registry.lose_data();
    }
}

/// The control node, without a data directory.
pub(crate) struct Program(Option<Node>);

impl Program {
    pub(crate) fn start() -> Self {
        Self(Some(Node::dev()))
    }
}

impl Server for Program {
    fn builder(&self) -> ClientBuilder {
        let node = self.0.as_ref().expect("the node is running");
        Client::builder().server(node.http.address.to_string())
    }

    fn lose_data(&mut self) {
        self.0 = self.0.take().map(Node::killed_and_started_in_place);
    }
}

impl Server for Consul {
    fn builder(&self) -> ClientBuilder {
        Client::builder().server(self.http.address.to_string())
    }

    fn lose_data(&mut self) {
        self.restart();
    }

    fn unknown_id_statuses(&self) -> [u16; 2] {
        [500, 200]
    }
}

/// An external server.
pub(crate) struct Given(String);

impl Given {
    /// Requires the server that the environment names.
    pub(crate) fn named() -> Self {
        let address = std::env::var(ADDRESS_VARIABLE)
            .ok()
            .filter(|address| !address.is_empty());
        Self(
            address
                .unwrap_or_else(|| needs::unavailable(&format!("a server at {ADDRESS_VARIABLE}"))),
        )
    }
}

impl Server for Given {
    fn builder(&self) -> ClientBuilder {
        Client::builder().server(&self.0)
    }

    fn lose_data(&mut self) {
        needs::unavailable("a server whose data the test may delete");
    }
}
