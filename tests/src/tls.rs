//! Certificates for control nodes, created by the command line.

use std::path::Path;
use std::process::Command;

use crate::binaries;
use crate::process::succeed;

/// Creates a CA in a directory, and certificates for a server, a client agent and the command line.
pub fn certificates(directory: &Path) {
    for line in [
        "ca create",
        "cert create -server",
        "cert create -client",
        "cert create -cli",
    ] {
        succeed(
            Command::new(binaries::control())
                .current_dir(directory)
                .arg("tls")
                .args(line.split(' ')),
        );
    }
}
