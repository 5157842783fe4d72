//! Why a control node does not start, or stops.

use std::io;

use callboard_cluster::acl::UnwritableTokens;

use crate::config::{Address, ConfigError};

/// The failure of a control node. Each variant states what is true afterwards.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The settings are invalid. Nothing was started.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A port is in use, or this process may not bind it. Nothing was started.
    #[error("binding {what} to {address}")]
    Bind {
        /// The port's purpose.
        what: &'static str,
        /// The address.
        address: Address,
        /// The system's reason.
        #[source]
        source: io::Error,
    },
    /// A socket that was handed over cannot be used.
    #[error("using the {what} socket")]
    Socket {
        /// The socket's purpose.
        what: &'static str,
        /// The system's reason.
        #[source]
        source: io::Error,
    },
    /// The registry cannot be opened. Its data is unchanged.
    #[error("opening the registry")]
    Open(#[from] callboard_consensus::Error),
    /// The certificates of a port cannot be used. Nothing was started.
    #[error("certificates")]
    Tls(#[from] callboard_cluster::tls::TlsError),
    /// `tls.internal_rpc.server_name` is not a host name. Nothing was started.
    #[error("tls.internal_rpc.server_name: {0}")]
    ServerName(String),
    /// The persisted tokens of this node cannot be read. Nothing was started.
    #[error("reading the agent tokens")]
    Tokens(#[from] UnwritableTokens),
    /// The gossip key is invalid or cannot be stored. Nothing was started.
    #[error("gossip key (encrypt)")]
    Keyring(#[from] callboard_cluster::KeyError),
    /// No member of `start_join` responds.
    #[error("joining the cluster")]
    Join(#[source] callboard_cluster::JoinError),
    /// The list of services from configuration files cannot be read. Nothing was started.
    #[error(transparent)]
    Definitions(#[from] callboard_node::definitions::config_services::DefinitionError),
    /// The directory with the services and checks of this agent cannot be used. Nothing was
    /// started.
    #[error("reading the local state")]
    LocalState(#[source] io::Error),
    /// The Raft log cannot be written any more. Every acknowledged write is on disk; nothing else
    /// was acknowledged.
    #[error("writing the Raft log failed: {reason}")]
    LogFailed {
        /// The log store's reason.
        reason: String,
    },
    /// A running member has the identity of this node, or the data directory is older than what
    /// this node acknowledged. Both happen to copies of data directories.
    #[error("{reason}")]
    Identity {
        /// The cause and the remedy.
        reason: String,
    },
    /// A background task has failed, and the node has stopped. Every acknowledged write is on disk.
    #[error("the node cannot go on; start it again")]
    Task(#[from] callboard_cluster::tasks::TaskFailure),
    /// The thread for consensus cannot be started. Nothing was started.
    #[error("starting the thread for consensus")]
    Runtime(#[source] io::Error),
    /// The variable `CALLBOARD_LOG` is malformed. Nothing was started.
    #[error(
        "CALLBOARD_LOG={text:?} is invalid: {reason}; accepted: levels by target, such as \
         info,openraft=debug"
    )]
    LogFilter {
        /// Its value.
        text: String,
        /// Why the value is invalid.
        reason: String,
    },
    /// The data directory belongs to a Consul server. Nothing was started or changed.
    #[error(
        "{0} holds the Raft log of a Consul server, which Callboard cannot read; start this \
         server with an empty data_dir, and copy the data from the running Consul with `callboard \
         bridge consul` or `callboard import consul`"
    )]
    ConsulServerData(std::path::PathBuf),
    /// The files of a Consul agent cannot be adopted. They are unchanged.
    #[error("adopting the services and checks of Consul in the data directory")]
    ConsulAgentData(#[source] io::Error),
    /// The log file cannot be written. Nothing was started.
    #[error("writing the log file {path}")]
    LogFile {
        /// The file.
        path: std::path::PathBuf,
        /// The system's reason.
        #[source]
        source: io::Error,
    },
    /// The file for the process id cannot be written.
    #[error("writing the process id to {path}")]
    PidFile {
        /// The file.
        path: std::path::PathBuf,
        /// The system's reason.
        #[source]
        source: io::Error,
    },
}
