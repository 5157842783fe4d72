//! The known fields of kinds that are only stored.

use super::super::kind::EntryKind;

/// The accepted values of a field.
pub(super) enum Shape {
    /// Any value, stored as written.
    Any,
    /// A text.
    Text,
    /// An object with these fields.
    Object(&'static [Field]),
    /// A list of such objects.
    List(&'static [Field]),
    /// An object that may have other fields, too, which are stored as written.
    Open(&'static [Field]),
    /// A list of such objects.
    OpenList(&'static [Field]),
    /// A duration, stored in nanoseconds, the only form that Consul's clients read here.
    Nanos,
}

/// The name in responses, and the shape.
pub(super) type Field = (&'static str, Shape);

use Shape::{Any, List, Nanos, Object, Open, OpenList, Text};

/// The fields of every kind.
pub(super) const COMMON: &[Field] = &[("Namespace", Text), ("Partition", Text), ("Meta", Any)];

const PROXY_DEFAULTS: &[Field] = &[
    ("Config", Any),
    ("Mode", Text),
    ("TransparentProxy", Any),
    ("MutualTLSMode", Text),
    ("MeshGateway", Object(&[("Mode", Text)])),
    ("Expose", Any),
    ("AccessLogs", Any),
    ("EnvoyExtensions", Any),
    ("FailoverPolicy", Any),
    ("PrioritizeByLocality", Any),
];
const PASSIVE_HEALTH_CHECK: Field = (
    "PassiveHealthCheck",
    Open(&[("Interval", Nanos), ("BaseEjectionTime", Nanos)]),
);
const INGRESS_SERVICE: &[Field] = &[
    ("Name", Text),
    ("Namespace", Text),
    ("Partition", Text),
    ("Hosts", Any),
    ("TLS", Any),
    ("RequestHeaders", Any),
    ("ResponseHeaders", Any),
    ("MaxConnections", Any),
    ("MaxPendingRequests", Any),
    ("MaxConcurrentRequests", Any),
    PASSIVE_HEALTH_CHECK,
];
const INGRESS: &[Field] = &[
    ("TLS", Any),
    (
        "Defaults",
        Open(&[
            ("MaxConnections", Any),
            ("MaxPendingRequests", Any),
            ("MaxConcurrentRequests", Any),
            PASSIVE_HEALTH_CHECK,
        ]),
    ),
    (
        "Listeners",
        List(&[
            ("Port", Any),
            ("Protocol", Text),
            ("TLS", Any),
            ("Services", List(INGRESS_SERVICE)),
        ]),
    ),
];
const TERMINATING: &[Field] = &[(
    "Services",
    List(&[
        ("Name", Text),
        ("Namespace", Text),
        ("CAFile", Text),
        ("CertFile", Text),
        ("KeyFile", Text),
        ("SNI", Text),
        ("DisableAutoHostRewrite", Any),
    ]),
)];
const MESH: &[Field] = &[
    ("TransparentProxy", Object(&[("MeshDestinationsOnly", Any)])),
    ("AllowEnablingPermissiveMutualTLS", Any),
    ("ValidateClusters", Any),
    ("TLS", Any),
    ("HTTP", Any),
    ("Peering", Any),
];
const EXPORTED: &[Field] = &[(
    "Services",
    List(&[
        ("Name", Text),
        ("Namespace", Text),
        (
            "Consumers",
            List(&[("Partition", Text), ("Peer", Text), ("SamenessGroup", Text)]),
        ),
    ]),
)];

/// The status written by Kubernetes controllers.
const STATUS: Field = ("Status", Any);
const PARENTS: Field = (
    "Parents",
    List(&[
        ("Kind", Text),
        ("Name", Text),
        ("SectionName", Text),
        ("Namespace", Text),
        ("Partition", Text),
    ]),
);
const API_GATEWAY: &[Field] = &[
    (
        "Listeners",
        List(&[
            ("Name", Text),
            ("Hostname", Text),
            ("Port", Any),
            ("Protocol", Text),
            ("TLS", Open(&[("Certificates", OpenList(&[]))])),
            ("Override", Any),
            ("Default", Any),
            ("MaxRequestHeadersKB", Any),
        ]),
    ),
    ("TLS", Any),
    (
        "Defaults",
        Open(&[
            ("MaxConnections", Any),
            ("MaxPendingRequests", Any),
            ("MaxConcurrentRequests", Any),
            PASSIVE_HEALTH_CHECK,
        ]),
    ),
    ("ExtAuthz", Any),
    STATUS,
];
const BOUND_API_GATEWAY: &[Field] = &[("Listeners", Any), ("Services", Any)];
const ROUTE_FILTERS: Field = (
    "Filters",
    Open(&[(
        "TimeoutFilter",
        Open(&[("RequestTimeout", Nanos), ("IdleTimeout", Nanos)]),
    )]),
);
const HTTP_ROUTE: &[Field] = &[
    PARENTS,
    (
        "Rules",
        List(&[
            ROUTE_FILTERS,
            ("ResponseFilters", Any),
            ("Matches", Any),
            ("Services", OpenList(&[ROUTE_FILTERS])),
        ]),
    ),
    ("Hostnames", Any),
    STATUS,
];
const TCP_ROUTE_SERVICE: &[Field] = &[
    ("Name", Text),
    ("Namespace", Text),
    ("Partition", Text),
    ("TLS", Any),
    ("Limits", Open(&[PASSIVE_HEALTH_CHECK])),
];
const TCP_ROUTE: &[Field] = &[PARENTS, ("Services", List(TCP_ROUTE_SERVICE)), STATUS];
const CERTIFICATE: &[Field] = &[("Certificate", Text), ("PrivateKey", Text), STATUS];
const REMOTE_KEYS: &[Field] = &[
    ("CacheDuration", Nanos),
    ("JWKSCluster", Open(&[("ConnectTimeout", Nanos)])),
    (
        "RetryPolicy",
        Open(&[(
            "RetryPolicyBackOff",
            Open(&[("BaseInterval", Nanos), ("MaxInterval", Nanos)]),
        )]),
    ),
];
const JWT_PROVIDER: &[Field] = &[
    (
        "JSONWebKeySet",
        Object(&[("Local", Any), ("Remote", Open(REMOTE_KEYS))]),
    ),
    ("Issuer", Text),
    ("Audiences", Any),
    ("Locations", Any),
    ("Forwarding", Any),
    ("ClockSkewSeconds", Any),
    ("CacheConfig", Any),
];
const RATES: Shape = Object(&[("ReadRate", Any), ("WriteRate", Any)]);
const REQUEST_LIMIT: &[Field] = &[
    ("Mode", Text),
    ("ReadRate", Any),
    ("WriteRate", Any),
    ("ACL", RATES),
    ("Catalog", RATES),
    ("ConfigEntry", RATES),
    ("ConnectCA", RATES),
    ("Coordinate", RATES),
    ("DiscoveryChain", RATES),
    ("ServerDiscovery", RATES),
    ("Health", RATES),
    ("Intention", RATES),
    ("KV", RATES),
    ("Tenancy", RATES),
    ("PreparedQuery", RATES),
    ("Session", RATES),
    ("Txn", RATES),
    ("AutoConfig", RATES),
    ("FederationState", RATES),
    ("Internal", RATES),
    ("PeerStream", RATES),
    ("Peering", RATES),
    ("DataPlane", RATES),
    ("DNS", RATES),
    ("Subscribe", RATES),
    ("Resource", RATES),
];

/// The additional fields of a kind.
pub(super) fn fields(kind: EntryKind) -> &'static [Field] {
    match kind {
        EntryKind::ProxyDefaults => PROXY_DEFAULTS,
        EntryKind::IngressGateway => INGRESS,
        EntryKind::TerminatingGateway => TERMINATING,
        EntryKind::Mesh => MESH,
        EntryKind::ExportedServices => EXPORTED,
        EntryKind::ApiGateway => API_GATEWAY,
        EntryKind::BoundApiGateway => BOUND_API_GATEWAY,
        EntryKind::HttpRoute => HTTP_ROUTE,
        EntryKind::TcpRoute => TCP_ROUTE,
        EntryKind::InlineCertificate | EntryKind::FileSystemCertificate => CERTIFICATE,
        EntryKind::JwtProvider => JWT_PROVIDER,
        EntryKind::ControlPlaneRequestLimit => REQUEST_LIMIT,
        // These kinds have types of their own.
        EntryKind::ServiceDefaults
        | EntryKind::ServiceResolver
        | EntryKind::ServiceSplitter
        | EntryKind::ServiceRouter
        | EntryKind::ServiceIntentions => &[],
    }
}
