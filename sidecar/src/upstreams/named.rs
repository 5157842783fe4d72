//! What a request on the shared outbound port can name.

use callboard::internal::name::Host;

/// The destination of a request.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Named {
    /// A service of the catalog.
    Service(Host),
    Outside(OutsideHost),
}

/// A host outside the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct OutsideHost {
    /// Its name in lower case, or its address.
    pub(crate) name: String,
    pub(crate) port: u16,
    /// Whether the sidecar speaks TLS to it. In a tunnel, the client does that itself.
    pub(crate) is_https: bool,
}

impl Named {
    /// Returns the name of its upstream: `[TAG.]SERVICE[@DATACENTER]`, or `outside:HOST:PORT`.
    pub(super) fn label(&self) -> String {
        let host = match self {
            Named::Service(host) => host,
            Named::Outside(OutsideHost {
                name,
                port,
                is_https,
            }) => {
                let scheme = if *is_https { "https://" } else { "" };
                return format!("outside:{scheme}{name}:{port}");
            }
        };

        let mut label = host.service.as_str().to_owned();
        if let Some(tag) = &host.tag {
            label = format!("{tag}.{label}");
        }
        if let Some(datacenter) = &host.datacenter {
            label = format!("{label}@{datacenter}");
        }
        label
    }
}
