//! Errors in settings, and the source that an error names.

use std::path::PathBuf;

use std::fmt;

/// Why the settings are rejected. Nothing was started or changed.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A file cannot be read.
    #[error("reading configuration {path}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The system's reason.
        #[source]
        source: std::io::Error,
    },
    /// A file has a syntax error or an unknown key.
    #[error("configuration {origin}: {reason}")]
    Parse {
        /// The file or flag.
        origin: Origin,
        /// What is wrong, and where.
        reason: String,
    },
    /// A value is invalid.
    #[error("{key}: {reason}")]
    Invalid {
        /// The setting.
        key: String,
        /// What is wrong and what is accepted.
        reason: String,
    },
    /// Only `-dev` works without a data directory.
    #[error("data_dir cannot be empty; set -data-dir, or use -dev to keep everything in memory")]
    NoDataDir,
    /// `-single` would serve every host without a token.
    #[error(
        "the API would let every host read and write. Set one of these variables:\n  \
         CALLBOARD_MANAGEMENT_TOKEN   requests need a token, and the one in this variable may do all\n  \
         CALLBOARD_CLIENT=0.0.0.0     requests need no token; only for a trusted network"
    )]
    OpenApi,
    /// A stranger could get into the cluster.
    #[error("other hosts can reach the ports between nodes of this node, and {opening}.\n{remedy}")]
    OpenNodePorts {
        /// How.
        opening: String,
        /// What the operator can do, in lines.
        remedy: String,
    },
    /// The network interfaces of the host cannot be listed.
    #[error("listing the addresses of this host")]
    Host(#[source] std::io::Error),
}

pub(crate) fn invalid(key: &str, reason: impl Into<String>) -> ConfigError {
    ConfigError::Invalid {
        key: key.to_owned(),
        reason: reason.into(),
    }
}

/// Where a setting was given.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// A file.
    File(PathBuf),
    /// A flag or an environment variable, by name.
    Given(&'static str),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::File(path) => path.display().fmt(f),
            Origin::Given(name) => f.write_str(name),
        }
    }
}
