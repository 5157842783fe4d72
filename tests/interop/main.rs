//! Clients and tools of other projects against control nodes.
//!
//! `cargo verify install` installs them. Without a client its test is skipped, or fails with `CI=true`. Each test writes
//! a section of `control/docs/conformance/clients.md`.

mod discovery;
mod go;
mod greeter;
mod grpc;
mod guarded;
mod hashing;
mod intro;
mod javascript;
mod large_clients;
mod methods;
mod monitoring;
mod names;
mod page;
mod patroni;
mod patterns;
mod proxied;
mod rust;
mod schemathesis;
mod spring;
mod testssl;
mod tools;
mod traefik;
mod unmodified;
mod xds;

use std::net::TcpListener;

/// Returns a free port for programs that cannot choose one themselves and report it. Ports that the system assigns to
/// connections and to sockets without a port are avoided, because they would soon be in use.
fn free_port() -> u16 {
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    std::iter::repeat_with(|| fastrand::u16(10_000..32_768)).take(1000).find(is_free).expect("a port is free")
}

/// The path of a file in the folder of this suite.
fn file(name: &str) -> std::path::PathBuf {
    std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("interop").join(name)
}
