//! Encrypts gossip, so that only nodes with a shared key can send and read it.
//!
//! The cipher is AES-256-GCM. Each process derives its own key from the shared one by HKDF-SHA256
//! (RFC 5869) with a random salt; salt and message counter are sent along, so a nonce is never
//! repeated under one key. The first bytes of the shared key's hash tell the receiver which key to
//! use. Keys are shown only to operators who list them.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use callboard_common::private_files;
use parking_lot::RwLock;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::time::Instant;
use tracing::warn;

use super::key_identity::KeyIdentity;

/// The maximum number of keys in a keyring.
pub(super) const KEYS_MAX: usize = 16;
/// The file in the data directory that stores the keys.
const FILE: &str = "gossip.keys";
const PLAIN: u8 = 0;
const ENCRYPTED: u8 = 1;
const ID_LEN: usize = 4;
const SALT_LEN: usize = 16;
const HEAD_LEN: usize = 1 + ID_LEN + SALT_LEN + 8;
/// The number of bytes that encryption adds to a message.
pub(super) const OVERHEAD: usize = HEAD_LEN + 16;

/// Why a change of the keyring failed. Nothing changed.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The key is malformed.
    #[error("key must be 16, 24 or 32 bytes, in base64")]
    Malformed,
    /// The node has no keys: gossip is not encrypted, and encryption cannot be enabled at run time.
    #[error("keyring is empty")]
    Empty,
    /// The keyring does not contain the key.
    #[error("requested key is not in the keyring")]
    Unknown,
    /// The key is the primary one, which encrypts.
    #[error("removing the primary key is not allowed")]
    Primary,
    /// The keyring is full.
    #[error("no more than {KEYS_MAX} keys may be installed")]
    TooMany,
    /// The operating system provides no random numbers.
    #[error("the operating system provides no random numbers")]
    Random,
    /// Reading or writing the key file failed.
    #[error("gossip key file {path}: {source}")]
    Storage {
        /// The key file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
}

#[derive(Clone)]
struct Key {
    id: [u8; ID_LEN],
    secret: Vec<u8>,
    identity: Arc<KeyIdentity>,
}

impl PartialEq for Key {
    fn eq(&self, other: &Key) -> bool {
        self.secret == other.secret
    }
}

impl Key {
    fn parse(text: &str) -> Result<Key, KeyError> {
        // The cause would repeat a character of the key.
        let secret = STANDARD
            .decode(text.trim())
            .map_err(|_not_base64| KeyError::Malformed)?;
        if ![16, 24, 32].contains(&secret.len()) {
            return Err(KeyError::Malformed);
        }
        let hash = ring::digest::digest(&ring::digest::SHA256, &secret);
        let mut id = [0; ID_LEN];
        id.copy_from_slice(&hash.as_ref()[..ID_LEN]);

        let identity = KeyIdentity::derive(u32::from_be_bytes(id), &secret)
            .expect("any 32 bytes are an Ed25519 key, and ring has TLS 1.3");
        Ok(Key {
            id,
            secret,
            identity: Arc::new(identity),
        })
    }

    fn text(&self) -> String {
        STANDARD.encode(&self.secret)
    }

    /// Derives the key of one process from its salt.
    fn process_key(&self, salt: &[u8]) -> Option<LessSafeKey> {
        let prk = Salt::new(HKDF_SHA256, salt).extract(&self.secret);
        let purpose = [&b"callboard gossip 1"[..]];
        let okm = prk.expand(&purpose, &AES_256_GCM).ok()?;
        Some(LessSafeKey::new(UnboundKey::from(okm)))
    }
}

/// The source of the keys, and the steps of a migration to encryption.
#[derive(Debug, Clone, Copy, Default)]
pub struct KeyringOptions<'a> {
    /// The configured key, in base64; without one, gossip is not encrypted.
    pub key: Option<&'a str>,
    /// The data directory, which stores the keys.
    pub data_dir: Option<&'a Path>,
    /// Whether to accept unencrypted messages too, while a cluster migrates to encryption.
    pub accept_plain: bool,
    /// Whether to send unencrypted messages, while a cluster migrates to encryption.
    pub send_plain: bool,
    /// Whether connections between nodes may do without the key.
    pub insecure: bool,
}

/// The keys of this node. The first one is the primary key, which encrypts. The default has none.
#[derive(Default)]
pub struct Keyring {
    keys: RwLock<Vec<Key>>,
    file: Option<PathBuf>,
    salt: [u8; SALT_LEN],
    sent: AtomicU64,
    dropped: AtomicU64,
    /// How often another key has become the primary one.
    rotations: AtomicU64,
    accept_plain: bool,
    send_plain: bool,
    insecure: bool,
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keyring({} keys)", self.keys.read().len())
    }
}

impl Keyring {
    /// Opens the stored keys, or the configured one if none is stored. Without a configured key,
    /// gossip is not encrypted.
    ///
    /// # Errors
    /// When the configured key is malformed, or the key file cannot be read.
    pub fn open(options: KeyringOptions<'_>) -> Result<Keyring, KeyError> {
        let KeyringOptions {
            key,
            data_dir,
            accept_plain,
            send_plain,
            insecure,
        } = options;
        let file = data_dir.map(|data_dir| data_dir.join(FILE));
        // Without a configured key, gossip is not encrypted, whatever the file contains.
        let stored = match &file {
            Some(path) if key.is_some() && path.exists() => {
                std::fs::read_to_string(path).map_err(|source| KeyError::Storage {
                    path: path.clone(),
                    source,
                })?
            }
            _ => String::new(),
        };

        let mut keys = Vec::new();
        for line in stored.lines() {
            match Key::parse(line) {
                Ok(key) => keys.push(key),
                // `keyring -install` brings the key back.
                Err(error) => warn!(
                    file = FILE,
                    error = &error as &dyn std::error::Error,
                    "ignored a damaged line"
                ),
            }
        }

        // The stored keys win, because `keyring` may have rotated them since the configuration.
        if let Some(key) = key {
            let key = Key::parse(key)?;
            if keys.is_empty() {
                keys.push(key);
            } else if !keys.contains(&key) {
                // An operator has removed it, perhaps because it has leaked.
                warn!(
                    file = FILE,
                    "the key of encrypt is not in the stored keyring, and is ignored; set encrypt \
                     to a key of the keyring, or delete the file to begin with encrypt again"
                );
            }
        }

        // The count of sent messages begins at 0 in every process. The salt gives each process
        // a derived key of its own, so that no key is used twice with one count.
        let mut salt = [0; SALT_LEN];
        SystemRandom::new()
            .fill(&mut salt)
            .map_err(|_unspecified| KeyError::Random)?;
        let keys = RwLock::new(keys);
        let sent = AtomicU64::new(0);
        let dropped = AtomicU64::new(0);
        Ok(Keyring {
            keys,
            file,
            salt,
            sent,
            dropped,
            rotations: AtomicU64::new(0),
            accept_plain,
            send_plain,
            insecure,
        })
    }

    /// Whether gossip is encrypted.
    #[must_use]
    pub fn is_encrypting(&self) -> bool {
        !self.keys.read().is_empty()
    }

    /// Whether a connection between nodes may do without a key, although this node has one.
    pub(super) fn allows_plain_connections(&self) -> bool {
        self.insecure || self.accept_plain
    }

    /// The TLS identities of the keys, that of the primary one first.
    pub(super) fn identities(&self) -> Vec<Arc<KeyIdentity>> {
        let keys = self.keys.read();
        keys.iter().map(|key| key.identity.clone()).collect()
    }

    /// How often another key has become the primary one.
    pub(crate) fn rotations(&self) -> u64 {
        self.rotations.load(Ordering::Relaxed)
    }

    /// The number of messages dropped because no key decrypts them.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Encrypts a message; it stays plain when there is no key, or this node does not encrypt yet.
    pub(super) fn encrypt(&self, plain: &[u8]) -> Vec<u8> {
        if self.send_plain {
            [&[PLAIN], plain].concat()
        } else {
            self.encrypt_secret(plain)
        }
    }

    /// Whether a message that [`Self::decrypt`] accepted shows that its sender has a key.
    pub(crate) fn is_encrypted(message: &[u8]) -> bool {
        message.first() == Some(&ENCRYPTED)
    }

    /// Encrypts a message even while the cluster migrates to encryption; it stays plain only when
    /// there is no key.
    pub(crate) fn encrypt_secret(&self, plain: &[u8]) -> Vec<u8> {
        let keys = self.keys.read();
        let mut out = Vec::with_capacity(OVERHEAD + plain.len());
        let Some(key) = keys.first() else {
            out.push(PLAIN);
            out.extend_from_slice(plain);
            return out;
        };

        let count = self.sent.fetch_add(1, Ordering::Relaxed);
        out.push(ENCRYPTED);
        out.extend_from_slice(&key.id);
        out.extend_from_slice(&self.salt);
        out.extend_from_slice(&count.to_be_bytes());

        let mut body = plain.to_vec();
        let cipher = key
            .process_key(&self.salt)
            .expect("HKDF-SHA256 derives keys of 32 bytes");
        let sealed = cipher.seal_in_place_append_tag(nonce(count), Aad::from(&out[..]), &mut body);
        sealed.expect("messages are shorter than the limit of AES-GCM");
        out.extend_from_slice(&body);
        out
    }

    /// Decrypts a message. Returns `None`, and counts the message as dropped, when it is not
    /// encrypted as required.
    pub(crate) fn decrypt(&self, message: &[u8]) -> Option<Vec<u8>> {
        let opened = self.try_decrypt(message);
        if opened.is_none() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
        opened
    }

    fn try_decrypt(&self, message: &[u8]) -> Option<Vec<u8>> {
        let keys = self.keys.read();
        match message.split_first()? {
            (&PLAIN, plain) if keys.is_empty() || self.accept_plain => Some(plain.to_vec()),
            (&ENCRYPTED, _) if message.len() >= OVERHEAD => {
                let (head, body) = message.split_at(HEAD_LEN);
                let key = keys.iter().find(|key| key.id == head[1..1 + ID_LEN])?;
                let salt = &head[1 + ID_LEN..1 + ID_LEN + SALT_LEN];
                let count = u64::from_be_bytes(head[HEAD_LEN - 8..].try_into().ok()?);
                let mut body = body.to_vec();
                let plain = key
                    .process_key(salt)?
                    .open_in_place(nonce(count), Aad::from(head), &mut body)
                    .ok()?
                    .len();
                body.truncate(plain);
                Some(body)
            }
            _ => None,
        }
    }

    /// The keys in base64, the primary one first.
    #[must_use]
    pub fn list(&self) -> Vec<String> {
        self.keys.read().iter().map(Key::text).collect()
    }

    /// Adds a key, with which received messages may be encrypted from now on.
    ///
    /// # Errors
    /// See [`KeyError`].
    pub fn install(&self, text: &str) -> Result<(), KeyError> {
        self.change(text, |keys, key| {
            if keys.len() >= KEYS_MAX && !keys.contains(&key) {
                return Err(KeyError::TooMany);
            }
            if !keys.contains(&key) {
                keys.push(key);
            }
            Ok(())
        })
    }

    /// Makes an installed key the primary one.
    ///
    /// # Errors
    /// See [`KeyError`].
    pub fn use_key(&self, text: &str) -> Result<(), KeyError> {
        self.change(text, |keys, key| {
            let place = keys
                .iter()
                .position(|other| *other == key)
                .ok_or(KeyError::Unknown)?;
            let key = keys.remove(place);
            keys.insert(0, key);
            Ok(())
        })
    }

    /// Removes a key other than the primary one.
    ///
    /// # Errors
    /// See [`KeyError`].
    pub fn remove(&self, text: &str) -> Result<(), KeyError> {
        self.change(text, |keys, key| {
            match keys.iter().position(|other| *other == key) {
                Some(0) => Err(KeyError::Primary),
                Some(place) => {
                    keys.remove(place);
                    Ok(())
                }
                None => Ok(()),
            }
        })
    }

    fn change(
        &self,
        text: &str,
        change: impl FnOnce(&mut Vec<Key>, Key) -> Result<(), KeyError>,
    ) -> Result<(), KeyError> {
        let mut keys = self.keys.write();
        if keys.is_empty() {
            return Err(KeyError::Empty);
        }
        let mut changed = keys.clone();
        change(&mut changed, Key::parse(text)?)?;
        if let Some(path) = &self.file {
            store(path, &changed).map_err(|source| KeyError::Storage {
                path: path.clone(),
                source,
            })?;
        }

        for removed in keys.iter().filter(|key| !changed.contains(key)) {
            removed.identity.removed_at.get_or_init(Instant::now);
        }
        if keys.first() != changed.first() {
            self.rotations.fetch_add(1, Ordering::Relaxed);
        }
        *keys = changed;
        Ok(())
    }
}

fn nonce(count: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[NONCE_LEN - 8..].copy_from_slice(&count.to_be_bytes());
    Nonce::assume_unique_for_key(bytes)
}

/// Writes the keys to a file that only its owner can read.
fn store(path: &Path, keys: &[Key]) -> std::io::Result<()> {
    let lines: String = keys.iter().map(|key| key.text() + "\n").collect();
    private_files::replace(path, lines.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(key: Option<&str>, data_dir: Option<&Path>) -> Keyring {
        Keyring::open(KeyringOptions {
            key,
            data_dir,
            ..KeyringOptions::default()
        })
        .unwrap()
    }

    fn key(byte: u8, len: usize) -> String {
        STANDARD.encode(vec![byte; len])
    }

    #[test]
    fn a_message_is_decrypted_with_the_same_key_only() {
        for len in [16, 24, 32] {
            let one = open(Some(&key(1, len)), None);
            let same = open(Some(&key(1, len)), None);
            let other = open(Some(&key(2, len)), None);
            let open = open(None, None);
            let sealed = one.encrypt(b"hello");
            assert_eq!(sealed.len(), 5 + OVERHEAD);
            assert_ne!(one.encrypt(b"hello"), sealed, "a nonce is never repeated");
            assert_eq!(same.decrypt(&sealed).as_deref(), Some(&b"hello"[..]));
            assert_eq!(other.decrypt(&sealed), None);
            assert_eq!(open.decrypt(&sealed), None);
            assert_eq!(
                one.decrypt(&open.encrypt(b"hello")),
                None,
                "unencrypted messages are refused"
            );
            for place in 0..sealed.len() {
                let mut changed = sealed.clone();
                changed[place] ^= 1;
                assert_eq!(same.decrypt(&changed), None, "byte {place}");
            }
            assert_eq!(same.dropped(), sealed.len() as u64);
        }
    }

    #[test]
    fn a_running_cluster_can_migrate_to_encryption() {
        let key = key(1, 32);
        let plain = open(None, None);
        let soft = KeyringOptions {
            key: Some(&key),
            accept_plain: true,
            send_plain: true,
            ..KeyringOptions::default()
        };
        let first = Keyring::open(soft).unwrap();
        assert_eq!(
            plain.decrypt(&first.encrypt(b"x")).as_deref(),
            Some(&b"x"[..])
        );
        assert_eq!(
            first.decrypt(&plain.encrypt(b"x")).as_deref(),
            Some(&b"x"[..])
        );
        let second = Keyring::open(KeyringOptions {
            send_plain: false,
            ..soft
        })
        .unwrap();
        assert_eq!(
            first.decrypt(&second.encrypt(b"x")).as_deref(),
            Some(&b"x"[..])
        );
        assert_eq!(plain.decrypt(&second.encrypt(b"x")), None);
    }

    #[test]
    fn a_damaged_line_of_the_file_does_not_keep_a_node_from_starting() {
        let data_dir = tempfile::tempdir().unwrap();
        let configured = key(1, 32);
        let other = key(2, 16);
        let opened = |stored: String| {
            std::fs::write(data_dir.path().join(FILE), stored).unwrap();
            open(Some(&configured), Some(data_dir.path())).list()
        };
        // The damaged line may have been any key, so it is no reason to trust the configured one.
        assert_eq!(opened(format!("{other}\n{}", &configured[..9])), [&*other]);
        assert_eq!(opened(other[..9].to_owned()), [&*configured]);
    }

    #[test]
    fn keys_rotate_and_are_stored() {
        let data_dir = tempfile::tempdir().unwrap();
        let old = key(1, 32);
        let new = key(2, 16);
        let ring = open(Some(&old), Some(data_dir.path()));
        assert!(matches!(ring.use_key(&new), Err(KeyError::Unknown)));
        ring.install(&new).unwrap();
        let before = ring.encrypt(b"x");
        ring.use_key(&new).unwrap();
        assert_eq!(ring.list(), [new.clone(), old.clone()]);
        assert!(ring.decrypt(&before).is_some());
        assert!(matches!(ring.remove(&new), Err(KeyError::Primary)));
        ring.remove(&old).unwrap();
        assert!(ring.decrypt(&before).is_none());
        assert!(matches!(ring.install("short"), Err(KeyError::Malformed)));
        let again = open(Some(&old), Some(data_dir.path()));
        assert_eq!(again.list(), [new], "the configured key stays removed");
        assert!(again.decrypt(&before).is_none());
        assert!(matches!(
            open(None, None).install(&old),
            Err(KeyError::Empty)
        ));
        assert_eq!(format!("{again:?}"), "Keyring(1 keys)");
    }
}
