//! Builds the settings from the command line, the environment and the settings file, in this order
//! of precedence.

use super::file;
use super::flags::Flags;
use super::layer::Layer;
use super::pod;
use super::settings::Config;
use crate::error::Error;

impl Config {
    /// Reads the flags, the environment, and the file that they name.
    ///
    /// # Errors
    /// [`Error::Usage`] when a setting is unknown, malformed or contradicts another;
    /// [`Error::ReadFile`] when the file cannot be read. Nothing was started.
    pub fn load(flags: Flags) -> Result<Config, Error> {
        let path = flags.config.clone();
        let file = match &path {
            Some(path) => file::read(path)?,
            None => Layer::default(),
        };
        let flags = flags.into_layer()?;
        let consul = Layer::from_consul_environment(|name| {
            std::env::var(name).ok().filter(|value| !value.is_empty())
        })?;

        // After the merge, the layer that an invalid value came from is not known.
        let finished = finish(flags.or(consul).or(file));
        finished.map_err(|error| match (error, path) {
            (Error::Usage { message, hint }, Some(path)) => Error::Usage {
                message: format!(
                    "{message} (in {}, the environment or the flags)",
                    path.display()
                ),
                hint,
            },
            (error, _) => error,
        })
    }

    /// Parses the text of a settings file alone, like [`Config::load`] without flags.
    ///
    /// # Errors
    /// [`Error::Usage`] as for [`Config::load`].
    pub fn from_toml(text: &str) -> Result<Config, Error> {
        finish(file::parse(text, file::Format::Toml)?)
    }

    /// Returns the JSON schema of the settings file.
    #[must_use]
    pub fn schema() -> serde_json::Value {
        schemars::schema_for!(Layer).to_value()
    }
}

/// Fills in the defaults: first those of a pod, if the settings ask for them.
fn finish(mut layer: Layer) -> Result<Config, Error> {
    let pod = layer.pod.then(|| pod::complete(&mut layer)).transpose()?;
    Ok(Config {
        pod,
        ..layer.finish()?
    })
}
