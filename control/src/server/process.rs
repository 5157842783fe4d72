//! The parts that the process passes to the server: its flags, its log stream and its log level
//! control.

use std::sync::Arc;

use callboard_node::telemetry::log_stream::LogStream;

use crate::config::AgentFlags;

/// The parts of the process that the server uses.
pub struct Process {
    /// The command line. A reload reads the files that it names.
    pub flags: AgentFlags,
    /// The log, for `/v1/agent/monitor`.
    pub monitor: LogStream,
    /// Changes the log level.
    pub log_level: LogLevel,
}

/// Changes the log level, or says why it cannot.
pub type LogLevel = Arc<dyn Fn(&str) -> Result<(), String> + Send + Sync>;
