//! `init -host -service`: the systemd unit that starts a command with `callboard-sidecar run`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::unit_service::{UnitService, Upstream, check_ports, check_texts, command_line};
use super::units::unit_name;
use crate::error::Failure;

/// How callers reach an application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    /// At a free port, with mutual TLS.
    Mesh,
    /// At this port, without a certificate.
    Public(u16),
    /// Not at all: it is a worker.
    Absent,
}

/// The service that the user asked for.
pub(super) struct Application {
    pub(super) name: String,
    pub(super) port: Port,
    pub(super) protocol: Option<String>,
    pub(super) check_http: Option<String>,
    pub(super) upstreams: Vec<Upstream>,
    pub(super) workdir: Option<String>,
    pub(super) command: Vec<String>,
}

impl UnitService for Application {
    fn name(&self) -> &str {
        &self.name
    }

    fn upstreams(&self) -> Vec<&Upstream> {
        self.upstreams.iter().collect()
    }

    fn check(&self) -> Result<(), Failure> {
        let settings = self.upstreams.iter().flat_map(|it| &it.settings);
        let texts = settings
            .chain(&self.command)
            .chain(&self.check_http)
            .chain(&self.workdir);
        check_texts(texts)?;

        let public = match self.port {
            Port::Public(port) => Some(port),
            Port::Mesh | Port::Absent => None,
        };
        check_ports(self.upstreams.iter().filter_map(|it| it.port).chain(public))
    }

    fn unit(&self, address: IpAddr) -> String {
        let unit = unit_name(&self.name);
        let state = format!("/var/lib/{unit}");
        let workdir = self.workdir.as_ref().unwrap_or(&state);
        let capabilities = match self.port {
            Port::Public(..1024) => "AmbientCapabilities=CAP_NET_BIND_SERVICE\n",
            _ => "",
        };
        format!(
            include_str!("templates/application.service"),
            name = self.name,
            unit = unit,
            flags = command_line(&self.flags(address)),
            command = command_line(&self.command),
            workdir = workdir.replace('%', "%%"),
            capabilities = capabilities,
        )
    }
}

impl Application {
    /// The sidecar's flags that depend on the user's.
    fn flags(&self, address: IpAddr) -> Vec<String> {
        let mut flags = vec![format!("--admin={}", SocketAddr::new(address, 0))];
        if self.port != Port::Absent {
            flags.push("--port=auto".to_owned());
        }
        if let Port::Public(port) = self.port {
            let all: IpAddr = match address {
                IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
                IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
            };
            flags.push(format!("--inbound={}", SocketAddr::new(all, port)));
        } else {
            flags.push("--mesh".to_owned());
        }

        flags.extend(self.protocol.iter().map(|it| format!("--protocol={it}")));
        flags.extend(
            self.check_http
                .iter()
                .map(|it| format!("--check-http={it}")),
        );
        flags.extend(self.upstreams.iter().map(|it| format!("--upstream={it}")));
        flags
    }
}
