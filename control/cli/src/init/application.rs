//! `init -host -service`: the systemd unit that starts a command with `callboard-sidecar run`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::directory::Node;
use super::sidecar_check;
use super::unit_service::{UnitService, Upstream, check_texts, command_line};
use super::units::unit_name;
use super::variables::Variable;
use crate::error::Failure;
use crate::output::print_note;

/// How callers reach an application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    /// At a free port of its sidecar, with mutual TLS.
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
    /// The port on which the application itself listens, unless the sidecar chooses it.
    pub(super) own_port: Option<u16>,
    pub(super) protocol: Option<String>,
    pub(super) check_http: Option<String>,
    pub(super) upstreams: Vec<Upstream>,
    pub(super) workdir: Option<String>,
    /// Without one, systemd creates a user, and confines it.
    pub(super) user: Option<String>,
    pub(super) variables: Vec<Variable>,
    pub(super) version: Option<String>,
    /// Further flags of the sidecar.
    pub(super) further: Vec<String>,
    pub(super) command: Vec<String>,
}

impl UnitService for Application {
    fn name(&self) -> &str {
        &self.name
    }

    fn upstreams(&self) -> Vec<&Upstream> {
        self.upstreams.iter().collect()
    }

    fn ports(&self) -> Vec<u16> {
        let public = match self.port {
            Port::Public(port) => Some(port),
            Port::Mesh | Port::Absent => None,
        };
        // A fixed name has an address of its own, so several units can use its port.
        self.upstreams
            .iter()
            .filter(|it| it.fixed_name.is_none())
            .filter_map(|it| it.port)
            .chain(public)
            .chain(self.own_port)
            .collect()
    }

    fn variables(&self) -> &[Variable] {
        &self.variables
    }

    fn check(&self) -> Result<(), Failure> {
        let any_host = Node {
            name: "host".to_owned(),
            address: Ipv4Addr::LOCALHOST.into(),
        };
        let mut flags = self.flags(&any_host);
        check_texts(flags.iter().chain(&self.command).chain(&self.workdir))?;
        self.note_misunderstandings();

        flags.push(format!("--service={}", self.name));
        let mut settings = self.variables.iter().filter_map(Variable::sidecar_setting);
        let has_own_flags =
            !self.further.is_empty() || self.upstreams.iter().any(|it| !it.settings.is_empty());

        // A settings file is on the host, and the rest may be incomplete without it.
        let is_checked = if settings.any(|it| it == "CONFIG") {
            has_own_flags && sidecar_check::check(&flags, &[], &[])?
        } else {
            sidecar_check::check(&flags, &self.variables, &self.command)?
        };
        if !is_checked && !self.further.is_empty() {
            return Err(
                Failure::usage("-sidecar needs callboard-sidecar, which checks the flags")
                    .hint("install it on this computer too"),
            );
        }
        Ok(())
    }

    fn unit(&self, host: &Node) -> String {
        let unit = unit_name(&self.name);
        let state = format!("/var/lib/{unit}");
        let workdir = self.workdir.as_ref().unwrap_or(&state);

        let mut settings = match &self.user {
            Some(user) => format!("User={user}\n"),
            None => format!(include_str!("templates/own-user.conf"), unit),
        };
        if !self.variables.is_empty() {
            settings += &format!(
                "EnvironmentFile=/etc/callboard/services/{}.env\n",
                self.name
            );
        }
        if let Some(port) = self.own_port {
            settings += &format!(include_str!("templates/own-port.conf"), port = port);
        }
        if let Some(file) = self.hosts_file() {
            settings += &format!(
                include_str!("templates/fixed-names.conf"),
                unit = unit,
                file = file
            );
        }
        let upstream_ports = self.upstreams.iter().filter_map(|it| it.port);
        if self
            .ports()
            .into_iter()
            .chain(upstream_ports)
            .any(|port| port < 1024)
        {
            settings += "AmbientCapabilities=CAP_NET_BIND_SERVICE\n";
        }

        format!(
            include_str!("templates/application.service"),
            name = self.name,
            unit = unit,
            flags = command_line(&self.flags(host)),
            command = command_line(&self.command_with_port()),
            workdir = workdir.replace('%', "%%"),
            settings = settings,
        )
    }
}

impl Application {
    /// Names the variables that will not have the value that the user seems to expect.
    fn note_misunderstandings(&self) {
        let is_chosen = self.port != Port::Absent && self.own_port.is_none();
        if is_chosen && self.variables.iter().any(|it| it.name == "PORT") {
            print_note("note: the sidecar replaces PORT by the port that it chooses");
        }

        for Variable { name, value } in &self.variables {
            let mut meant = self.upstreams.iter().flat_map(Upstream::variables);
            let is_named = |it: &String| {
                value.contains(&format!("${it}")) || value.contains(&format!("${{{it}}}"))
            };
            if let Some(meant) = meant.find(is_named) {
                print_note(format!(
                    "note: {name} gets ${meant} as text; {{sidecar.{meant}}} stands for its value"
                ));
            }
        }
    }

    /// The sidecar replaces `{port}` only by a port that it has chosen.
    fn command_with_port(&self) -> Vec<String> {
        let Some(port) = self.own_port else {
            return self.command.clone();
        };
        let words = self.command.iter();
        words
            .map(|word| word.replace("{port}", &port.to_string()))
            .collect()
    }

    /// Whether it is a worker for which no setting names a service to call. Its sidecar would
    /// refuse to start.
    fn calls_nothing(&self) -> bool {
        const FLAGS: [&str; 2] = ["--config=", "--outbound="];
        const VARIABLES: [&str; 3] = ["CONFIG", "OUTBOUND", "UPSTREAMS"];

        let is_named = |flag: &String| FLAGS.iter().any(|it| flag.starts_with(it));
        let mut settings = self.variables.iter().filter_map(Variable::sidecar_setting);
        self.port == Port::Absent
            && self.upstreams.is_empty()
            && !self.further.iter().any(is_named)
            && !settings.any(|it| VARIABLES.contains(&it))
    }

    /// The unit's own hosts file, if an upstream has a fixed name.
    fn hosts_file(&self) -> Option<String> {
        let is_needed = self.upstreams.iter().any(|it| it.fixed_name.is_some());
        is_needed.then(|| format!("/run/{}/hosts", unit_name(&self.name)))
    }

    /// The sidecar's flags that depend on the user's.
    fn flags(&self, host: &Node) -> Vec<String> {
        let address = host.address;
        let mut flags = vec![format!("--admin={}", SocketAddr::new(address, 0))];
        if self.port != Port::Absent {
            let port = self.own_port.map(|port| port.to_string());
            flags.push(format!("--port={}", port.as_deref().unwrap_or("auto")));
            // With a lasting id, its maintenance, its slot and its history outlast a restart.
            flags.push(format!("--id={}-{}", self.name, host.name));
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

        if self.calls_nothing() {
            flags.push("--outbound=auto".to_owned());
        }

        flags.extend(self.protocol.iter().map(|it| format!("--protocol={it}")));
        flags.extend(
            self.check_http
                .iter()
                .map(|it| format!("--check-http={it}")),
        );
        flags.extend(self.upstreams.iter().map(|it| format!("--upstream={it}")));
        flags.extend(self.hosts_file().map(|it| format!("--hosts-file={it}")));
        flags.extend(self.version.iter().map(|it| format!("--meta=version={it}")));

        // The sidecar refuses a flag that is given twice.
        for replaceable in ["--admin=", "--id="] {
            if self.further.iter().any(|it| it.starts_with(replaceable)) {
                flags.retain(|it| !it.starts_with(replaceable));
            }
        }
        flags.extend_from_slice(&self.further);
        flags
    }
}
