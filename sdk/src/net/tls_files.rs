//! Follows the files of a TLS configuration, so that a renewed certificate or CA needs no restart.
//!
//! The files are examined before each handshake. Files that cannot be used, such as a certificate
//! whose key is not written yet, leave the previous configuration in effect.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::ClientConfig;
use tracing::{info, warn};

use super::file_version::FileVersion;
use super::tls_options::TlsOptions;
use crate::error::{Error, chain};

/// Reads the files.
pub(super) type Build = fn(&TlsOptions) -> Result<ClientConfig, Error>;

/// The configuration of the latest usable files.
pub(super) struct TlsFiles {
    options: TlsOptions,
    build: Build,
    loaded: Mutex<Loaded>,
}

struct Loaded {
    config: Arc<ClientConfig>,
    versions: Vec<Option<FileVersion>>,
    /// The failure that was logged last.
    failure: Option<String>,
}

impl TlsFiles {
    pub(super) fn load(options: &TlsOptions, build: Build) -> Result<Self, Error> {
        // Before the files are read, so that a change in between is noticed later.
        let versions = versions(options);
        let loaded = Loaded {
            config: Arc::new(build(options)?),
            versions,
            failure: None,
        };
        Ok(Self {
            options: options.clone(),
            build,
            loaded: Mutex::new(loaded),
        })
    }

    /// Returns the TLS configuration for a new connection. Reloads it first if the certificate, key
    /// or CA files have changed, so that rotation needs no restart. If the new files cannot be
    /// used, the previous configuration stays. Blocks on the file system.
    pub(super) fn current(&self) -> Arc<ClientConfig> {
        let mut loaded = self.loaded.lock();
        let versions = versions(&self.options);
        if versions == loaded.versions {
            return Arc::clone(&loaded.config);
        }

        match (self.build)(&self.options) {
            Ok(config) => {
                info!("TLS files changed; new connections use them");
                // The new configuration has an empty session cache, so no TLS session of the old
                // certificate is resumed.
                *loaded = Loaded {
                    config: Arc::new(config),
                    versions,
                    failure: None,
                };
            }
            Err(error) => {
                // Each handshake tries the files again, but the same failure is logged only once.
                let error = chain(&error);
                if loaded.failure.as_ref() != Some(&error) {
                    warn!(
                        error,
                        "could not use the changed TLS files; keeping the previous ones"
                    );
                    loaded.failure = Some(error);
                }
            }
        }

        Arc::clone(&loaded.config)
    }
}

/// Returns the versions of all files.
fn versions(options: &TlsOptions) -> Vec<Option<FileVersion>> {
    let mut in_ca_path: Vec<PathBuf> = Vec::new();
    if let Some(directory) = &options.ca_path
        && let Ok(entries) = directory.read_dir()
    {
        in_ca_path.extend(entries.flatten().map(|entry| entry.path()));
    }
    // A directory lists its files in any order, and versions are compared by position.
    in_ca_path.sort();

    let named = [&options.ca_file, &options.client_cert, &options.client_key];
    named
        .into_iter()
        .flatten()
        .chain(&in_ca_path)
        .map(|path| FileVersion::of(path))
        .collect()
}
