//! The tokens that were set over HTTP, and which of them outlast a restart.
//!
//! The later change wins: such a token replaces the configured one, until the settings get another
//! token for that use. To notice that after a restart, the hashes of the configured tokens are
//! stored too. Both files are readable by their owner only.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use callboard_common::private_files;
use tracing::warn;

use super::agent_tokens::{AgentTokens, TokenUse};
use super::secret::Secret;

/// The tokens, in Consul's format.
const TOKENS_FILE: &str = "acl-tokens.json";
/// The hashes of the configured tokens.
const SETTINGS_FILE: &str = "acl-tokens-configured.json";

/// A file of the tokens cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[error("agent tokens in {path}")]
pub struct UnwritableTokens {
    path: PathBuf,
    #[source]
    source: io::Error,
}

/// The configured tokens of this node, and those that replace them.
#[derive(Default)]
pub(crate) struct ReplacedTokens {
    configured: AgentTokens,
    /// An empty text removes the configured token.
    replaced: BTreeMap<TokenUse, String>,
    /// `None` keeps them in memory.
    directory: Option<PathBuf>,
}

impl ReplacedTokens {
    /// Reads the stored tokens, and drops those that the settings have overtaken.
    pub(crate) fn open(
        configured: AgentTokens,
        directory: Option<PathBuf>,
    ) -> Result<ReplacedTokens, UnwritableTokens> {
        let mut tokens = ReplacedTokens {
            configured,
            replaced: BTreeMap::new(),
            directory,
        };
        let Some(directory) = &tokens.directory else {
            return Ok(tokens);
        };
        tokens.replaced = read(&directory.join(TOKENS_FILE))?;
        let hashes = read(&directory.join(SETTINGS_FILE))?;
        if tokens.replaced.is_empty() || hashes == tokens.hashes() {
            return Ok(tokens);
        }

        for (token_use, before) in hashes {
            tokens.drop_if_overtaken(token_use, &before);
        }
        // A full disk must not prevent the start. The next one comes to the same result.
        if let Err(error) = tokens.store() {
            let error = &error as &dyn std::error::Error;
            warn!(error, "could not store the agent tokens");
        }
        Ok(tokens)
    }

    /// The tokens to use.
    pub(crate) fn in_effect(&self) -> AgentTokens {
        let mut tokens = self.configured.clone();
        for (token_use, token) in &self.replaced {
            tokens.set(*token_use, token);
        }
        tokens
    }

    /// Takes a token that was set over HTTP. It is in effect even if it cannot be stored.
    pub(crate) fn replace(
        &mut self,
        token_use: TokenUse,
        token: &str,
    ) -> Result<(), UnwritableTokens> {
        self.replaced.insert(token_use, token.to_owned());
        self.store()
    }

    /// Takes the token that the settings have at present.
    pub(crate) fn configure(
        &mut self,
        token_use: TokenUse,
        token: &str,
    ) -> Result<(), UnwritableTokens> {
        let before = hash(self.configured.get(token_use));
        self.configured.set(token_use, token);
        if before == hash(self.configured.get(token_use)) || self.replaced.is_empty() {
            return Ok(());
        }
        self.drop_if_overtaken(token_use, &before);
        self.store()
    }

    /// `before` is the hash of the token that the settings had.
    fn drop_if_overtaken(&mut self, token_use: TokenUse, before: &str) {
        let configured = self.configured.get(token_use);
        let Some(replaced) = self.replaced.get(&token_use) else {
            return;
        };

        // Who removes an outdated token from the settings does not mean its replacement.
        let is_same = hash(Some(&Secret::new(replaced))) == before;
        if hash(configured) != before && (configured.is_some() || is_same) {
            self.replaced.remove(&token_use);
        }
    }

    fn hashes(&self) -> BTreeMap<TokenUse, String> {
        let with_hash = |token_use| (token_use, hash(self.configured.get(token_use)));
        TokenUse::ALL.map(with_hash).into()
    }

    /// The tokens come first: with new hashes, an overtaken token would count as the later change.
    fn store(&self) -> Result<(), UnwritableTokens> {
        let Some(directory) = &self.directory else {
            return Ok(());
        };
        write(&directory.join(TOKENS_FILE), &self.replaced)?;
        write(&directory.join(SETTINGS_FILE), &self.hashes())
    }
}

/// Empty without a token.
fn hash(token: Option<&Secret>) -> String {
    token.map_or_else(String::new, |token| STANDARD.encode(token.hash().0))
}

/// The texts of a file, by use; none if it does not exist.
fn read(path: &Path) -> Result<BTreeMap<TokenUse, String>, UnwritableTokens> {
    let failed = |source| UnwritableTokens {
        path: path.to_owned(),
        source,
    };
    let text = match std::fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        text => text.map_err(failed)?,
    };
    let by_name: BTreeMap<String, String> =
        serde_json::from_str(&text).map_err(|error| failed(error.into()))?;

    let mut by_use = BTreeMap::new();
    for (name, text) in by_name {
        let Some(token_use) = TokenUse::from_name(&name) else {
            let reason = format!("{name:?} is not a known token name");
            return Err(failed(io::Error::new(io::ErrorKind::InvalidData, reason)));
        };
        by_use.insert(token_use, text);
    }
    Ok(by_use)
}

fn write(path: &Path, by_use: &BTreeMap<TokenUse, String>) -> Result<(), UnwritableTokens> {
    let by_name: serde_json::Value = by_use
        .iter()
        .map(|(token_use, text)| (token_use.as_str(), text.as_str()))
        .collect();
    let written = private_files::replace(path, by_name.to_string().as_bytes());
    written.map_err(|source| UnwritableTokens {
        path: path.to_owned(),
        source,
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn start(directory: &Path, configured: &str) -> ReplacedTokens {
        let mut tokens = AgentTokens::default();
        tokens.set(TokenUse::Dns, configured);
        ReplacedTokens::open(tokens, Some(directory.to_owned())).unwrap()
    }

    fn dns(tokens: &ReplacedTokens) -> String {
        let tokens = tokens.in_effect();
        let token = tokens.get(TokenUse::Dns);
        token.map_or_else(String::new, |token| token.reveal().to_string())
    }

    #[test]
    fn the_later_change_wins_after_a_restart_as_after_a_reload() {
        for (configured, set, configured_later, expected) in [
            ("", "set", "", "set"),
            ("old", "set", "old", "set"),
            ("old", "", "old", ""),
            ("old", "set", "", "set"),
            ("old", "old", "", ""),
            ("old", "set", "new", "new"),
            ("", "set", "new", "new"),
        ] {
            for is_reloaded in [false, true] {
                let directory = tempfile::tempdir().unwrap();
                let mut tokens = start(directory.path(), configured);
                tokens.replace(TokenUse::Dns, set).unwrap();
                assert_eq!(dns(&tokens), set);

                if is_reloaded {
                    tokens.configure(TokenUse::Dns, configured_later).unwrap();
                    assert_eq!(dns(&tokens), expected);
                }
                for _ in 0..2 {
                    let found = dns(&start(directory.path(), configured_later));
                    assert_eq!(
                        found, expected,
                        "{configured:?} {set:?} {configured_later:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_stored_token_without_hashes_holds_until_the_settings_change() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join(TOKENS_FILE), r#"{"dns": "set"}"#).unwrap();
        assert_eq!(dns(&start(directory.path(), "old")), "set");
        assert_eq!(dns(&start(directory.path(), "new")), "new");
        assert_eq!(dns(&start(directory.path(), "old")), "old");
    }

    #[test]
    fn the_files_are_private_and_hold_no_configured_token() {
        let directory = tempfile::tempdir().unwrap();
        let mut tokens = start(directory.path(), "from the settings");
        tokens.replace(TokenUse::Agent, "set").unwrap();
        for name in [TOKENS_FILE, SETTINGS_FILE] {
            let path = directory.path().join(name);
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
            assert!(!std::fs::read_to_string(path).unwrap().contains("settings"));
        }

        std::fs::write(directory.path().join(TOKENS_FILE), r#"{"wings": "x"}"#).unwrap();
        let opened = ReplacedTokens::open(AgentTokens::default(), Some(directory.path().into()));
        assert!(opened.is_err());
    }
}
