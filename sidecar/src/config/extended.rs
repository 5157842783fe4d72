//! The place for new settings. Programs write [`Config`] and its parts as struct literals, so these
//! cannot get another field.

use std::collections::BTreeSet;
use std::ops::{Deref, DerefMut};

use serde_json::Value;

use super::layer::Layer;
use super::settings::Config;
use super::table::Added;
use crate::error::Error;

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
    /// The flags, the environment and the file, merged. The added settings are read from here.
    pub(crate) written: Box<Layer>,
}

impl ExtendedConfig {
    /// Returns the settings in the form of a settings file, for `/config` on the admin port.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let mut settings = self.base.to_json();
        for added in self.written.added_settings() {
            added.show_in(&mut settings);
        }
        settings
    }

    /// Returns the names of all settings that differ in `new`, and that a reload cannot apply.
    pub(crate) fn unappliable(&self, new: &ExtendedConfig) -> Vec<String> {
        let [before, after] = [self, new].map(|config| config.written.added_settings());
        let is_changed = |added: &&Added| !(before.contains(added) && after.contains(added));
        let changed = before.iter().chain(&after).filter(is_changed);
        let added: BTreeSet<String> = changed.map(Added::name).collect();

        let of_base = self.base.needs_restart(new).into_iter().map(str::to_owned);
        of_base.chain(added).collect()
    }

    /// Returns the settings for a program that takes only a [`Config`].
    ///
    /// # Errors
    /// If an added setting is set, which would be dropped.
    pub(super) fn into_base(self) -> Result<Config, Error> {
        match self.written.added_settings().first() {
            None => Ok(self.base),
            Some(added) => Err(Error::usage(format!(
                "this program does not support {}: it does not use ExtendedConfig",
                added.name()
            ))),
        }
    }
}

/// Gives the added settings their defaults.
impl From<Config> for ExtendedConfig {
    fn from(base: Config) -> ExtendedConfig {
        let written = Box::default();
        ExtendedConfig { base, written }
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
