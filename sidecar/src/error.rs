//! The errors of the sidecar process, each with the state that it leaves behind.
//!
//! They occur at the start or end the process. A failed request is reported to its client instead
//! (`forward::local_reply`).

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

/// Why the sidecar did not start, or stopped early.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The settings are invalid or contradict each other; nothing was started.
    #[error("{message}")]
    Usage {
        /// What is wrong, with the name of the setting.
        message: String,
        /// A suggestion, if there is one.
        hint: Option<String>,
    },
    /// A settings or token file could not be read; nothing was started.
    #[error("reading {path}")]
    ReadFile {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// An address could not be listened on; nothing was started.
    #[error("listening on {address} for {what}")]
    Listen {
        /// What the listener was for: `admin`, `outbound` or `upstream NAME`.
        what: String,
        /// The address asked for.
        address: String,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The application cannot find its upstreams by their fixed names; the hosts file is unchanged.
    #[error("providing fixed names in {path}")]
    HostsFile {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: HostsFileError,
    },
    /// The sockets of the process that this one replaces could not be taken, or the instances of an
    /// upstream are not known. That process continues.
    #[error("replacing the running sidecar")]
    Replace(#[source] io::Error),
    /// The control node gave no certificate for calls between services; nothing was started.
    #[error("joining the mesh")]
    Mesh(#[source] callboard::Error),
    /// The access log could not be opened; nothing was started.
    #[error("opening the access log {path}")]
    OpenLog {
        /// The file; empty for standard error.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// A worker thread or its runtime could not be started; the others were stopped.
    #[error("starting worker thread {index}")]
    Worker {
        /// The number of the worker.
        index: usize,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// A worker thread ended early; its requests are lost.
    #[error("a worker thread ended unexpectedly")]
    WorkerLost,
    /// The client of the control node could not be built; nothing was started.
    #[error("creating the client for the control node")]
    Client(#[source] callboard::Error),
    /// The Docker engine did not respond at the start, or can never be reached again.
    #[error("reading from the Docker engine")]
    Docker(#[source] callboard::Cause),
    /// An upstream could not be opened; no port was opened or changed.
    #[error("opening upstream {name}")]
    Upstream {
        /// The name of the upstream.
        name: String,
        /// The cause.
        #[source]
        source: callboard::Error,
    },
    /// The control node refused the registration of the local application; it is not in the
    /// catalog.
    #[error("registering service {service}")]
    Register {
        /// The service.
        service: String,
        /// The error from the control node.
        #[source]
        source: std::sync::Arc<callboard::Error>,
    },
}

/// Why a hosts file does not lead the application to its sidecar.
#[derive(Debug, thiserror::Error)]
pub enum HostsFileError {
    /// The file could not be read or written.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Another file is at `/etc/hosts`.
    #[error("the file is not mounted at /etc/hosts")]
    NotMounted,
    /// A line that is not this sidecar's has one of the names.
    #[error("{name} has another address already, in the line {line:?}")]
    Taken {
        /// The name.
        name: String,
        /// The line.
        line: String,
    },
    /// The system's resolver does not return the address in the file.
    #[error("the system's resolver ignores the file, and returns {found:?} for {name}")]
    Bypassed {
        /// The name.
        name: String,
        /// The addresses that it returns.
        found: Vec<IpAddr>,
    },
}

impl Error {
    /// Creates a usage error without a hint.
    pub(crate) fn usage(message: impl Into<String>) -> Error {
        Error::Usage {
            message: message.into(),
            hint: None,
        }
    }

    /// The exit code of the process: 2 for invalid settings, otherwise 1.
    #[must_use]
    pub fn exit_code(&self) -> u8 {
        match self {
            Error::Usage { .. } => 2,
            _ => 1,
        }
    }

    /// A suggestion for the user, if there is one.
    #[must_use]
    pub fn hint(&self) -> Option<&str> {
        match self {
            Error::Usage { hint, .. } => hint.as_deref(),
            Error::Docker(_) => Some(
                "this needs a running engine, and root or the group of its socket; in a container, \
                 mount /var/run/docker.sock and set `user: root` and a restart policy",
            ),
            Error::HostsFile { source, .. } => match source {
                HostsFileError::Io(_) => None,
                HostsFileError::NotMounted => Some(
                    "give the unit BindReadOnlyPaths=FILE:/etc/hosts; after the host's /etc/hosts \
                     was replaced, a restart of the unit mounts it again",
                ),
                HostsFileError::Taken { .. } => Some("remove the name from the host's /etc/hosts"),
                HostsFileError::Bypassed { .. } => Some(
                    "put `files` first in the line `hosts` of /etc/nsswitch.conf, and turn off \
                     nscd's cache of hosts",
                ),
            },
            _ => None,
        }
    }
}
