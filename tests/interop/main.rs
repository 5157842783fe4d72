//! Clients and tools of other projects against control nodes.
//!
//! `cargo verify install` installs them, and `cargo verify interop` runs the tests; `cargo verify
//! long clients` does both for the peripheral ones. Each test writes a section of
//! `tests/expected/clients.md`.

mod database;
mod differential;
mod discovery;
mod envoy;
mod go;
mod greeter;
mod grpc;
mod guarded;
mod hashing;
mod intro;
mod javascript;
mod large_clients;
mod libraries;
mod methods;
mod monitoring;
mod names;
mod page;
mod patroni;
mod patterns;
mod proxied;
mod quiet_stream;
mod rust;
mod schemathesis;
mod sdk_reads;
mod spring;
mod testssl;
mod tools;
mod traefik;
mod unmodified;
mod visitors;
mod xds;
mod xds_accepted;
mod xds_effects;
mod xds_verdicts;

use callboard_tests::port::free_port;

/// The path of a file in the directory of this suite.
fn file(name: &str) -> std::path::PathBuf {
    std::path::Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("interop")
        .join(name)
}
