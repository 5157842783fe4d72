//! The place for new settings. Programs write [`Config`] and its parts as struct literals, so these
//! cannot get another field.

use std::ops::{Deref, DerefMut};

use super::settings::Config;

/// All settings of a sidecar: a [`Config`], and those that later versions add beside it.
///
/// Make one with [`ExtendedConfig::load`], or from a [`Config`], and then assign to its fields.
///
/// ```
/// use callboard_sidecar::{Config, ExtendedConfig};
///
/// let mut config = ExtendedConfig::from(Config::default());
/// config.threads = 2;
/// assert_eq!(config.base.threads, 2);
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ExtendedConfig {
    /// The settings that version 0.7 has.
    pub base: Config,
}

impl ExtendedConfig {
    /// Returns the settings for a program that takes only a [`Config`].
    pub(super) fn into_base(self) -> Config {
        // A new field stops the build here. It must not be dropped silently: refuse it by name if
        // it is set.
        let ExtendedConfig { base } = self;
        base
    }
}

/// Gives the added settings their defaults.
impl From<Config> for ExtendedConfig {
    fn from(base: Config) -> ExtendedConfig {
        ExtendedConfig { base }
    }
}

impl Deref for ExtendedConfig {
    type Target = Config;

    fn deref(&self) -> &Config {
        &self.base
    }
}

impl DerefMut for ExtendedConfig {
    fn deref_mut(&mut self) -> &mut Config {
        &mut self.base
    }
}
