//! The settings of the access log.

use std::path::PathBuf;

use http::Uri;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::shown;
use super::table::table;
use crate::error::Error;

/// The access log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct LogConfig {
    /// Which requests are logged.
    pub requests: LoggedRequests,
    /// The format of a line.
    pub format: LogFormat,
    /// The file; standard error if `None`.
    #[serde(serialize_with = "shown::optional_path")]
    pub file: Option<PathBuf>,
    /// With `all`: the percentage of successful requests that are logged.
    pub sample: Option<u8>,
    /// The collector that gets a span for each sampled request.
    #[serde(serialize_with = "shown::optional")]
    pub otlp: Option<Uri>,
}

/// Which requests are logged.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema, clap::ValueEnum,
)]
#[serde(rename_all = "lowercase")]
pub enum LoggedRequests {
    /// No requests.
    None,
    /// Requests that fail, stay unanswered, or are cut off.
    #[default]
    Errors,
    /// All requests.
    All,
}

/// The format of a line.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema, clap::ValueEnum,
)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// A JSON object on each line.
    Json,
}

table! {
    /// The access log.
    #[derive(clap::Args)]
    pub(crate) struct LogLayer {
        /// Which requests and raw connections are logged: `none`; `errors`, those that fail, stay
        /// unanswered, or are cut off; or `all`. Default: `errors`.
        #[arg(
            id = "access_log", long = "access-log", value_name = "WHICH",
            env = "CALLBOARD_SIDECAR_ACCESS_LOG", help_heading = "Logs and traces",
            help = "Requests and connections to log [default: errors]"
        )]
        pub(super) requests: Option<LoggedRequests>,

        /// `text`, or `json` for an object on each line. Default: `text`.
        #[arg(
            id = "access_log_format", long = "access-log-format", value_name = "FORMAT",
            env = "CALLBOARD_SIDECAR_ACCESS_LOG_FORMAT", help_heading = "Logs and traces",
            help = "Format of the access log [default: text]"
        )]
        pub(super) format: Option<LogFormat>,

        /// File to append to; opened again when the settings are read again. Default: standard
        /// error.
        #[arg(
            id = "access_log_file", long = "access-log-file", value_name = "FILE",
            env = "CALLBOARD_SIDECAR_ACCESS_LOG_FILE", help_heading = "Logs and traces",
            help = "File of the access log [default: standard error]"
        )]
        pub(super) file: Option<PathBuf>,

        /// With `all`: the percentage of successful requests that are logged. Default: 100.
        #[arg(skip)]
        pub(super) sample: Option<u8>,

        /// OpenTelemetry collector that gets a span for each request of a sampled trace, by OTLP
        /// over HTTP or HTTPS, such as `http://127.0.0.1:4318`. Default: no spans are sent.
        #[arg(
            long, value_name = "URL", env = "CALLBOARD_SIDECAR_OTLP",
            help_heading = "Logs and traces",
            help = "OpenTelemetry collector for spans, such as http://127.0.0.1:4318"
        )]
        pub(super) otlp: Option<String>,
    }
}

impl LogLayer {
    pub(super) fn finish(self) -> Result<LogConfig, Error> {
        Ok(LogConfig {
            otlp: self.otlp.as_deref().map(collector_uri).transpose()?,
            requests: self.requests.unwrap_or_default(),
            format: self.format.unwrap_or_default(),
            file: self.file,
            sample: self.sample.filter(|share| *share < 100),
        })
    }
}

/// Parses the value of `otlp`: an HTTP or HTTPS URI with a host.
fn collector_uri(text: &str) -> Result<Uri, Error> {
    if let Ok(uri) = text.parse::<Uri>()
        && matches!(uri.scheme_str(), Some("http" | "https"))
        && uri.host().is_some()
    {
        return Ok(uri);
    }
    Err(Error::usage(format!(
        "access_log.otlp must be an address such as http://127.0.0.1:4318, not {text:?}"
    )))
}
