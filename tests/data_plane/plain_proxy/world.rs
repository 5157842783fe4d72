//! What a world consists of: services, their clients, a registry and events. It prints itself in
//! words. All times are milliseconds, and points in time count from the start of the clients.

use std::fmt::{self, Display, Formatter};

/// The number of hosts. Each has a control node, which is all that its sidecars know.
pub(super) const HOSTS: usize = 3;
/// The host of the clients, their sidecar and HAProxy.
pub(super) const CLIENTS_HOST: usize = 0;

#[derive(Debug)]
pub(super) struct World {
    pub(super) seed: u64,
    pub(super) length_ms: u64,
    pub(super) registry: Registry,
    /// The first hosts have servers, and the others client agents.
    pub(super) servers: usize,
    pub(super) services: Vec<Service>,
    pub(super) outage: Option<Outage>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Registry {
    Callboard,
    Consul,
}

/// A time without one control node. The applications and the network between them stay well.
#[derive(Debug, Clone, Copy)]
pub(super) struct Outage {
    pub(super) node: Victim,
    pub(super) fault: Fault,
    pub(super) at_ms: u64,
    pub(super) for_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Victim {
    OnHost(usize),
    /// With three servers, the others hold an election.
    Leader,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Fault {
    Stopped,
    Killed,
    Paused,
    CutOff,
}

#[derive(Debug)]
pub(super) struct Service {
    pub(super) name: &'static str,
    pub(super) protocol: Protocol,
    pub(super) habit: Habit,
    /// The host of each instance.
    pub(super) hosts: Vec<usize>,
    pub(super) entry: Entry,
    pub(super) check: Check,
    pub(super) round_trip_ms: u64,
    /// The service that [`Route::Nested`] calls, which may be this one.
    pub(super) dependency: Option<usize>,
    pub(super) caller: Caller,
    pub(super) clients: Vec<Client>,
    pub(super) deployment: Option<Deployment>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Protocol {
    Http1,
    Grpc,
    Tcp,
}

/// Something that healthy servers do, and that can be mistaken for a fault.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Habit {
    None,
    /// Sends GOAWAY on connections of this age.
    Retires {
        after_ms: u64,
    },
    /// Accepts no connection during a slow query, as a server with one thread.
    SmallQueue {
        backlog: u32,
    },
    /// Refuses a host after this many connections in a row without a login, as MariaDB does with
    /// `max_connect_errors`. Loopback is exempt.
    BlocksHosts {
        after: u32,
    },
}

/// Where calls arrive on our side.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Entry {
    /// At the application, which listens on all addresses.
    AnyAddress,
    /// At the application, which listens only on the address of its host.
    HostAddress,
    Inbound,
    Mesh,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Check {
    /// The default of a sidecar.
    Tcp,
    Http,
    /// The instance has no sidecar. It is registered at its node, which connects to its port.
    TcpByNode,
}

/// What the clients call through on our side.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Caller {
    Sidecar,
    Sdk,
}

/// A restart of the first instance, by SIGTERM.
#[derive(Debug, Clone, Copy)]
pub(super) struct Deployment {
    pub(super) at_ms: u64,
    /// The time from the end of the old process to the start of the new one.
    pub(super) away_ms: u64,
}

#[derive(Debug, Clone)]
pub(super) struct Client {
    pub(super) route: Route,
    pub(super) patience_ms: u64,
    /// When it makes each call, or opens each connection that it holds.
    pub(super) starts_ms: Vec<u64>,
    /// How many calls it makes at the same moment.
    pub(super) burst: usize,
}

/// What a client asks for, and how the application responds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Route {
    Quick,
    Slow {
        ms: u64,
    },
    Hung,
    /// The application's own error, which must reach the client.
    Failing,
    /// Takes longer than its clients wait.
    Optional {
        ms: u64,
    },
    LongPoll {
        ms: u64,
    },
    Upload {
        megabytes: usize,
    },
    Download {
        megabytes: usize,
    },
    /// Works for a while, and then calls the dependency.
    Nested {
        after_ms: u64,
    },
    /// A stream of small messages, of which the client reads 100 before it cancels.
    Sampled {
        messages: usize,
    },
    /// A stream of small messages, which the client keeps open and does not read.
    Unread {
        messages: usize,
    },
    /// A stream that the client holds, and opens again when it ends.
    Subscription {
        every_ms: u64,
    },
    /// A TCP connection that the client holds and uses, and opens again when it ends.
    Pooled {
        every_ms: u64,
    },
}

impl Route {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Quick => "Quick",
            Self::Slow { .. } => "Slow",
            Self::Hung => "Hung",
            Self::Failing => "Failing",
            Self::Optional { .. } => "Optional",
            Self::LongPoll { .. } => "LongPoll",
            Self::Upload { .. } => "Upload",
            Self::Download { .. } => "Download",
            Self::Nested { .. } => "Nested",
            Self::Sampled { .. } => "Sampled",
            Self::Unread { .. } => "Unread",
            Self::Subscription { .. } => "Subscription",
            Self::Pooled { .. } => "Pooled",
        }
    }

    /// How long the application works before it responds.
    pub(super) fn work_ms(self) -> u64 {
        match self {
            Self::Slow { ms } | Self::Optional { ms } | Self::LongPoll { ms } => ms,
            Self::Nested { after_ms } => after_ms,
            _ => 0,
        }
    }

    pub(super) fn is_held(self) -> bool {
        matches!(self, Self::Subscription { .. } | Self::Pooled { .. })
    }

    pub(super) fn is_transfer(self) -> bool {
        matches!(self, Self::Upload { .. } | Self::Download { .. })
    }
}

impl Entry {
    pub(super) fn has_inbound_port(self) -> bool {
        matches!(self, Self::Inbound | Self::Mesh)
    }
}

impl Display for World {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        writeln!(
            out,
            "Seed {}: {} s on {HOSTS} hosts, with {:?} and {} server(s). The clients are on host {CLIENTS_HOST}.",
            self.seed,
            self.length_ms / 1000,
            self.registry,
            self.servers
        )?;
        if let Some(outage) = self.outage {
            writeln!(out, "  {outage}")?;
        }

        for service in &self.services {
            write!(out, "  {service}")?;
            if let Some(dependency) = service.dependency {
                write!(out, " It calls {}.", self.services[dependency].name)?;
            }
            writeln!(out)?;
            for client in &service.clients {
                writeln!(out, "    {client}")?;
            }
        }
        Ok(())
    }
}

impl Display for Outage {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let node = match self.node {
            Victim::OnHost(host) => format!("the node of host {host}"),
            Victim::Leader => "the leader".to_owned(),
        };
        let fault = match self.fault {
            Fault::Stopped => "stopped",
            Fault::Killed => "killed",
            Fault::Paused => "paused",
            Fault::CutOff => "cut off from the other nodes",
        };
        write!(
            out,
            "At {} ms, {node} is {fault} for {} ms.",
            self.at_ms, self.for_ms
        )
    }
}

impl Display for Service {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let entry = match self.entry {
            Entry::AnyAddress => "on all addresses",
            Entry::HostAddress => "on its host's address",
            Entry::Inbound => "behind an inbound port",
            Entry::Mesh => "in the mesh",
        };
        let check = match self.check {
            Check::Tcp => "its sidecar's TCP check",
            Check::Http => "its sidecar's HTTP check",
            Check::TcpByNode => "its node's TCP check",
        };
        write!(
            out,
            "{} serves {:?} on the hosts {:?}, {entry}, with {check}. Clients use the {:?}.",
            self.name, self.protocol, self.hosts, self.caller
        )?;

        if self.round_trip_ms > 0 {
            write!(out, " A round trip takes {} ms.", self.round_trip_ms)?;
        }
        match self.habit {
            Habit::None => {}
            Habit::Retires { after_ms } => write!(out, " It sends GOAWAY after {after_ms} ms.")?,
            Habit::SmallQueue { backlog } => {
                write!(out, " It has one thread and an accept queue of {backlog}.")?;
            }
            Habit::BlocksHosts { after } => {
                write!(out, " It blocks a host after {after} missing logins.")?;
            }
        }
        if let Some(Deployment { at_ms, away_ms }) = self.deployment {
            write!(out, " At {at_ms} ms, one restarts in {away_ms} ms.")?;
        }
        Ok(())
    }
}

impl Display for Client {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let what = if self.route.is_held() {
            "held open"
        } else {
            "calls"
        };
        write!(
            out,
            "{:?}: {} {what} from {} ms on, {} at once, with a patience of {} ms",
            self.route,
            self.starts_ms.len(),
            self.starts_ms[0],
            self.burst,
            self.patience_ms
        )
    }
}
