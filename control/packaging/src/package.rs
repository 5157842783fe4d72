//! The two programs that are packed, and the files that come with each.

pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The content of a package.
pub(crate) struct Package {
    /// The name of the package, of its binary and of its unit.
    pub(crate) name: &'static str,
    /// The crate of the binary.
    pub(crate) source: &'static str,
    /// A summary, and further lines that begin with a space.
    pub(crate) about: &'static str,
    pub(crate) unit: &'static str,
    /// The configuration file: its path and its content.
    pub(crate) config: (&'static str, &'static str),
    /// The user of the service; empty if systemd makes one.
    pub(crate) user: &'static str,
    /// The data that `purge` deletes.
    pub(crate) data: &'static str,
    /// The cache that `purge` deletes: paths, separated by spaces.
    pub(crate) cache: &'static str,
    /// The container file.
    pub(crate) container: &'static str,
}

pub(crate) const PACKAGES: [Package; 2] = [
    Package {
        name: "callboard",
        source: "callboard-control",
        about: "service discovery: control node and command line, compatible with Consul\n A \
                replicated registry of services, health checks and keys, served over\n Consul's \
                HTTP API, DNS and xDS, with a web console.",
        unit: include_str!("../../systemd/callboard.service"),
        config: (
            "etc/callboard/control/callboard.hcl",
            include_str!("../debian/callboard.hcl"),
        ),
        user: "callboard",
        data: "/var/lib/callboard",
        cache: "",
        container: include_str!("../container/callboard.Containerfile"),
    },
    Package {
        name: "callboard-sidecar",
        source: "callboard-sidecar",
        about: "client-side load balancing on local ports, for any language\n A proxy beside an \
                application. It registers the application with Callboard\n or Consul, and \
                balances its calls, with retries and mutual TLS.",
        unit: include_str!("../../../sidecar/systemd/callboard-sidecar.service"),
        config: (
            "etc/callboard/sidecar.toml",
            include_str!("../debian/sidecar.toml"),
        ),
        user: "",
        data: "",
        // For a dynamic user, systemd makes the first a link to the second.
        cache: "/var/cache/callboard-sidecar /var/cache/private/callboard-sidecar",
        container: include_str!("../container/sidecar.Containerfile"),
    },
];

impl Package {
    /// The unit without its first line, which is for operators who copy it by hand.
    pub(crate) fn installed_unit(&self) -> &str {
        self.unit
            .split_once('\n')
            .map_or(self.unit, |(_, rest)| rest)
    }
}
