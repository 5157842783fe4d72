//! The command line of `docker`.

use std::path::PathBuf;
use std::time::Duration;

use callboard::{Client, ClientBuilder};

use super::address::Addressing;
use super::labels::MetaSource;
use crate::error::Error;

/// The settings for [`register_containers`](crate::register_containers).
#[derive(Debug, Clone, clap::Args)]
#[command(group = clap::ArgGroup::new("addressing").required(true))]
pub struct DockerFlags {
    /// Address of this host; it is registered with the published ports
    #[arg(long, group = "addressing", value_parser = host)]
    address: Option<String>,

    /// Docker network; its containers are registered with their own addresses and ports
    #[arg(long, value_name = "NAME", group = "addressing", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    network: Option<String>,

    /// Socket of the engine, or tcp://HOST:PORT of a proxy for it
    #[arg(
        long,
        value_name = "URL",
        env = "DOCKER_HOST",
        default_value = "unix:///var/run/docker.sock"
    )]
    pub(super) engine: String,

    /// Address of a control node, repeatable [env also: CONSUL_HTTP_ADDR] [default:
    /// http://127.0.0.1:8500]
    #[arg(
        long,
        value_name = "URL",
        env = "CALLBOARD_HTTP_ADDR",
        value_delimiter = ','
    )]
    control: Vec<String>,

    /// File with the token for the control node [env also: CALLBOARD_HTTP_TOKEN,
    /// CONSUL_HTTP_TOKEN]
    #[arg(long, value_name = "FILE", env = "CALLBOARD_HTTP_TOKEN_FILE")]
    token_file: Option<PathBuf>,

    /// Node for the instances, on a host without an agent [default: the control node]
    #[arg(long, value_name = "NAME", conflicts_with = "network")]
    node: Option<String>,

    /// Sources of metadata, such as SERVICE_VERSION; every caller can read it
    #[arg(long, value_name = "SOURCE", default_value = "all")]
    pub(super) meta_from: MetaSource,

    /// Time for which the instances stay in service without this process or the engine
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = ttl)]
    pub(super) ttl: Duration,
}

impl DockerFlags {
    pub(super) fn addressing(&self) -> Addressing {
        match &self.network {
            Some(name) => Addressing::Network(name.clone()),
            None => Addressing::Published(self.address.clone().unwrap_or_default()),
        }
    }

    pub(super) fn control_client(&self) -> Result<Client, Error> {
        // This process calls no service, and has no application that could delay its heartbeats.
        let mut builder = ClientBuilder::default()
            .watch_thread(false)
            .beat_thread(false)
            .report_traffic(false)
            .servers(&self.control);
        if let Some(path) = &self.token_file {
            builder = builder.token_file(path);
        }
        if let (Some(node), Some(address)) = (&self.node, &self.address) {
            builder = builder.node(node, address);
        }
        builder.or_env().build().map_err(Error::Client)
    }
}

/// An unset variable in a Compose file makes the address empty.
fn host(text: &str) -> Result<String, &'static str> {
    let is_valid = match text.parse::<std::net::IpAddr>() {
        Ok(ip) => !ip.is_unspecified(),
        Err(_) => !text.is_empty() && !text.contains([':', '/', ' ']),
    };
    is_valid
        .then(|| text.to_owned())
        .ok_or("expected an IP address or a name that callers reach, without a port")
}

fn ttl(text: &str) -> Result<Duration, &'static str> {
    let time = humantime::parse_duration(text).ok();
    time.filter(|time| (1..=86_400).contains(&time.as_secs()))
        .ok_or("expected a time from 1s to 24h")
}
