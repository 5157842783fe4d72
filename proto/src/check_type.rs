//! The types of health checks: their names, and which of them run.
//!
//! `Probe` and `CheckRequest` are released and stored with their variants and fields, so they
//! cannot grow. [`CheckType`] is derived from them, and can. A further type is a [`TcpProtocol`]:
//! it is registered and stored as a TCP check whose address begins with its name, as in
//! `redis://host:6379`.

/// Declares the protocols, so that the list of all cannot miss one.
macro_rules! tcp_protocols {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)*) => {
        /// What a check does on its TCP connection.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum TcpProtocol {
            $($(#[$doc])* $variant,)*
        }

        impl TcpProtocol {
            const ALL: &[TcpProtocol] = &[$(TcpProtocol::$variant),*];

            fn name(self) -> &'static str {
                match self {
                    $(TcpProtocol::$variant => $name,)*
                }
            }
        }
    };
}

tcp_protocols! {
    /// Nothing: the check passes if it can connect.
    Plain = "tcp",
}

impl TcpProtocol {
    /// Returns the protocol that the `TCP` of a check names.
    #[must_use]
    pub fn of(address: &str) -> TcpProtocol {
        let (scheme, _host_and_port) = address.split_once("://").unwrap_or_default();
        let mut all = TcpProtocol::ALL.iter().copied();
        let named = all.find(|protocol| protocol.name() == scheme);
        named.unwrap_or(TcpProtocol::Plain)
    }
}

/// A type of health check. `Probe` describes each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variants of `Probe` have the same names")]
pub enum CheckType {
    Ttl,
    Http,
    Tcp(TcpProtocol),
    Udp,
    Grpc,
    H2Ping,
    Script,
    Alias,
}

impl CheckType {
    /// Returns the type of a check by its `Type` in a response.
    #[must_use]
    pub fn named(name: &str) -> Option<CheckType> {
        use CheckType::{Alias, Grpc, H2Ping, Http, Script, Tcp, Ttl, Udp};
        let others = [Ttl, Http, Udp, Grpc, H2Ping, Script, Alias];
        let mut all = TcpProtocol::ALL.iter().copied().map(Tcp).chain(others);
        all.find(|it| it.name() == name)
    }

    /// Returns the `Type` of such a check in responses.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Ttl => "ttl",
            Self::Http => "http",
            Self::Tcp(protocol) => protocol.name(),
            Self::Udp => "udp",
            Self::Grpc => "grpc",
            Self::H2Ping => "h2ping",
            Self::Script => "script",
            Self::Alias => "alias",
        }
    }

    /// Returns whether it runs at an interval. The status of the others is set from outside.
    #[must_use]
    pub fn is_periodic(self) -> bool {
        match self {
            Self::Http | Self::Tcp(_) | Self::Udp | Self::Grpc | Self::H2Ping | Self::Script => {
                true
            }
            Self::Ttl | Self::Alias => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_protocol_is_found_by_its_address_and_by_its_name() {
        for protocol in TcpProtocol::ALL.iter().copied() {
            let address = format!("{}://db:1", protocol.name());
            assert_eq!(TcpProtocol::of(&address), protocol);
            assert_eq!(
                CheckType::named(protocol.name()),
                Some(CheckType::Tcp(protocol))
            );
        }
        assert_eq!(TcpProtocol::of("db:1"), TcpProtocol::Plain);
    }
}
