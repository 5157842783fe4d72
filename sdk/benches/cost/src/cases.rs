//! The rows of the table.

use crate::callers::Caller;
use crate::servers::Server;

/// An interface of the SDK and its peer, which do the same work.
pub struct Case {
    pub name: &'static str,
    pub sdk: Pair,
    pub peer_name: &'static str,
    pub peer: Pair,
    pub work: Work,
}

/// The two ends of the requests.
#[derive(Clone, Copy)]
pub struct Pair(pub Caller, pub Server);

#[derive(Clone, Copy)]
pub struct Work {
    pub measured: Side,
    /// The threads of the measured side's runtime.
    pub threads: usize,
    pub response_bytes: usize,
    pub requests: usize,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Side {
    Caller,
    Server,
}

const CALLS: Work = Work {
    measured: Side::Caller,
    threads: 1,
    response_bytes: 100,
    requests: 8_000,
};
const SERVING: Work = Work {
    measured: Side::Server,
    ..CALLS
};

impl Work {
    const fn on_two_threads(self) -> Self {
        Self { threads: 2, ..self }
    }

    const fn of_a_megabyte(self) -> Self {
        Self {
            response_bytes: 1_000_000,
            requests: 320,
            ..self
        }
    }
}

const SERVICE: Case = Case {
    name: "`Client::service`",
    sdk: Pair(Caller::SdkService, Server::Axum),
    peer_name: "reqwest",
    peer: Pair(Caller::Reqwest, Server::Axum),
    work: CALLS,
};
const AXUM: Case = Case {
    name: "`axum::serve`",
    sdk: Pair(Caller::Hyper, Server::SdkAxum),
    peer_name: "axum",
    peer: Pair(Caller::Hyper, Server::Axum),
    work: SERVING,
};

pub const CASES: [Case; 15] = [
    SERVICE,
    Case {
        name: "`Client::service`, two threads",
        work: CALLS.on_two_threads(),
        ..SERVICE
    },
    Case {
        name: "`Client::service`, 1 MB",
        work: CALLS.of_a_megabyte(),
        ..SERVICE
    },
    Case {
        name: "`Client::service`, mutual TLS",
        sdk: Pair(Caller::SdkService, Server::SdkMesh),
        peer_name: "hyper with rustls",
        peer: Pair(Caller::HyperTls, Server::AxumTls),
        work: CALLS,
    },
    Case {
        name: "`blocking::Client`",
        sdk: Pair(Caller::SdkBlocking, Server::Axum),
        peer_name: "reqwest's blocking client",
        peer: Pair(Caller::ReqwestBlocking, Server::Axum),
        work: CALLS,
    },
    Case {
        name: "`reqwest::Balance`",
        sdk: Pair(Caller::SdkReqwest, Server::Axum),
        ..SERVICE
    },
    Case {
        name: "`tonic::Channel`",
        sdk: Pair(Caller::SdkTonic, Server::Tonic),
        peer_name: "tonic's `balance_list`",
        peer: Pair(Caller::Tonic, Server::Tonic),
        work: CALLS,
    },
    Case {
        name: "`tower::BalanceLayer`",
        sdk: Pair(Caller::SdkTower, Server::Axum),
        peer_name: "hyper",
        peer: Pair(Caller::Hyper, Server::Axum),
        work: CALLS,
    },
    Case {
        name: "`hyper::Connector`",
        sdk: Pair(Caller::SdkHyper, Server::Axum),
        peer_name: "hyper",
        peer: Pair(Caller::Hyper, Server::Axum),
        work: CALLS,
    },
    Case {
        name: "`Client::connect`",
        sdk: Pair(Caller::SdkConnect, Server::Echo),
        peer_name: "tokio's `TcpStream`",
        peer: Pair(Caller::Connect, Server::Echo),
        // Each connection keeps its port for a minute after its end.
        work: Work {
            requests: 800,
            ..CALLS
        },
    },
    AXUM,
    Case {
        name: "`axum::serve`, two threads",
        work: SERVING.on_two_threads(),
        ..AXUM
    },
    Case {
        name: "`axum::serve`, 1 MB",
        work: SERVING.of_a_megabyte(),
        ..AXUM
    },
    Case {
        name: "`axum::serve`, mutual TLS",
        sdk: Pair(Caller::SdkService, Server::SdkMesh),
        peer_name: "axum with rustls",
        peer: Pair(Caller::HyperTls, Server::AxumTls),
        work: SERVING,
    },
    Case {
        name: "`tonic::serve`",
        sdk: Pair(Caller::Tonic, Server::SdkTonic),
        peer_name: "tonic",
        peer: Pair(Caller::Tonic, Server::Tonic),
        work: SERVING,
    },
];
