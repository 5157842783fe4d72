//! The CA of the mesh: its roots, its settings, and writes to them.

use std::fmt;

use callboard_proto::Index;
use callboard_proto::text::Text;
use serde::{Deserialize, Serialize};

/// The maximum number of roots: the active one, and those whose certificates have not expired.
pub const ROOTS_MAX: usize = 16;

/// A secret text, hidden in `Debug` output.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hidden(Text);

impl Hidden {
    /// Wraps a secret.
    #[must_use]
    pub fn new(text: &str) -> Hidden {
        Hidden(text.into())
    }

    /// Returns the secret.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Hidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "none" } else { "hidden" })
    }
}

/// A root certificate of the mesh. Times are seconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaRoot {
    /// The SHA-1 fingerprint of its certificate, as pairs of digits with colons.
    pub id: Text,
    /// Its name.
    pub name: Text,
    /// The serial number of its certificate.
    pub serial: u64,
    /// The identifier of its key, as pairs of digits with colons.
    pub signing_key_id: Text,
    /// The start of its validity.
    pub not_before: i64,
    /// When it expires.
    pub not_after: i64,
    /// Its certificate, PEM.
    pub certificate: Text,
    /// Its key signed by the previous root, PEM; none for the first root.
    pub cross_signed: Vec<Text>,
    /// Its private key, PEM; removed once another root is active.
    pub private_key: Hidden,
    /// `ec`, `rsa` or `ed25519`.
    pub key_type: Text,
    /// The length of the key in bits.
    pub key_bits: u32,
    /// Whether it signs new certificates.
    pub active: bool,
    /// How long it is kept after it was replaced.
    pub kept_until: i64,
    /// The index of its creation.
    pub created: Index,
    /// The index of its last change.
    pub modified: Index,
}

/// The settings of the CA.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaSettings {
    /// The settings as canonical JSON, without secrets.
    pub body: Text,
    /// Whether a new root may be used without a signature by the old one.
    pub force_without_cross_signing: bool,
    /// The index of their creation.
    pub created: Index,
    /// The index of their last change.
    pub modified: Index,
}

/// A write to the CA.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ConnectCommand {
    /// Creates the mesh, unless it exists.
    Begin {
        /// The permanent trust domain, a UUID.
        trust_domain: Text,
        /// The first root.
        root: Box<CaRoot>,
        /// The settings.
        settings: CaSettings,
    },
    /// Replaces the settings and optionally the active root, unless the CA has changed since
    /// `seen`.
    Configure {
        /// The settings.
        settings: CaSettings,
        /// The new root.
        root: Option<Box<CaRoot>>,
        /// How long the old root is kept, in seconds since 1970.
        kept_until: i64,
        /// The index on which the proposal is based.
        seen: Index,
    },
    /// Removes inactive roots whose time is over.
    Prune {
        /// The present time, in seconds since 1970.
        now: i64,
    },
    /// Issues a serial number.
    NextSerial,
}
