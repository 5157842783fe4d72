//! The flags that only `run` has.

use crate::signals::SignalFlags;

#[derive(Debug, Default, clap::Args)]
pub(crate) struct RunFlags {
    #[command(flatten)]
    pub(crate) signals: SignalFlags,

    /// Give the application the sidecar's control node and token, in CONSUL_HTTP_ADDR,
    /// CONSUL_HTTP_TOKEN and CONSUL_HTTP_TOKEN_FILE
    #[arg(long, env = "CALLBOARD_SIDECAR_CONSUL_ENV")]
    pub(crate) consul_env: bool,

    /// Tell systemd of the start only when the instance passes its checks, as with --port auto
    #[arg(long, env = "CALLBOARD_SIDECAR_NOTIFY_PASSING")]
    pub(crate) notify_passing: bool,
}
