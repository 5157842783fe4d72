//! What each release has stored opens whole. A move from Consul and an edge's certificates are in
//! the modules `stored` of the suites `cli` and `data_plane`.

mod address;
mod agents;
mod cache;
mod datacenters;
mod init;
mod logins;
mod phases;
mod releases;
mod tables;

use std::path::Path;
use std::process::Command;

use callboard_tests::node::Node;
use callboard_tests::stored::Release;

/// Starts the control node of a release as [`Node::durable_with`] starts the present one.
fn start_released(release: Release, directory: &Path, flags: &[&str]) -> Node {
    let mut command = Command::new(release.control());
    command
        .args(Node::command(Some(directory), &[]).get_args())
        .args(flags);
    Node::from_command(&mut command, Some(directory))
}
