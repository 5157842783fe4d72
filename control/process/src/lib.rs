//! What the control node and the sidecar both need of Unix: programs that they start and stop
//! ([`group`]), the limit on [`open_files`], and systemd's [`journal`].

// On Windows, errors here would come before the programs' message that it is not supported.
#![cfg(unix)]

pub mod group;
pub mod journal;
pub mod open_files;
