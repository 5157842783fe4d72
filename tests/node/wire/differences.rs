//! The intended differences from the recorded responses, each with its reason.
//!
//! The recording is of Consul 1.10. The control node follows later versions, and deviates on
//! purpose in a few places.

/// An intended difference.
#[derive(Debug)]
pub(crate) struct Difference {
    /// The start of the request: method, path and body, separated by spaces. `*` matches every
    /// request. With `$` at the end, method and path must match completely.
    request: &'static str,
    /// The end of the path of the difference: a key, `header X`, `status` or `text`. With `=` at
    /// the start, the whole path must match.
    place: &'static str,
    /// Why it is intended.
    pub(crate) reason: &'static str,
}

impl Difference {
    /// Whether the difference at this path of a response is intended.
    pub(crate) fn explains(&self, request: &str, body: &str, place: &str) -> bool {
        let request_fits = match self.request.strip_suffix('$') {
            Some(whole) => request == whole,
            None => self.request == "*" || format!("{request} {body}").starts_with(self.request),
        };
        let place_fits = match self.place.strip_prefix('=') {
            Some(whole) => place == whole,
            None => place == self.place || place.ends_with(&format!(".{}", self.place)),
        };
        request_fits && place_fits
    }
}

/// The differences from the recording without access control.
pub(crate) fn all() -> Vec<Difference> {
    of(TABLE)
}

/// The differences of a table with the columns request, place and reason.
pub(crate) fn of(table: &[(&'static str, &'static str, &'static str)]) -> Vec<Difference> {
    table
        .iter()
        .map(|&(request, place, reason)| Difference {
            request,
            place,
            reason,
        })
        .collect()
}

const TABLE: &[(&str, &str, &str)] = &[
    (
        "GET /v1/connect/intentions/match",
        "header x-callboard-default-intention-policy",
        "an addition, for enforcers",
    ),
    // Additions and changes in later versions.
    (
        "*",
        "Meta.consul-version",
        "the node's Meta has consul-version",
    ),
    (
        "*",
        "NodeMeta.consul-version",
        "the node's Meta has consul-version",
    ),
    (
        "GET /v1/agent/self",
        "=Config.BuildDate",
        "Config has BuildDate",
    ),
    (
        "GET /v1/agent/self",
        "=xDS",
        "top-level keys are exactly Config, DebugConfig, Coord, Member, Stats, Meta, xDS",
    ),
    ("GET /v1/agent/members", "Tags.grpc_port", "server tags"),
    ("GET /v1/agent/members", "Tags.grpc_tls_port", "server tags"),
    ("GET /v1/agent/members", "Tags.build", "build=1.22.0:…"),
    (
        "GET /v1/agent/members",
        "Tags.cluster",
        "addition: the tags cluster and release",
    ),
    (
        "GET /v1/agent/members",
        "Tags.release",
        "addition: the tags cluster and release",
    ),
    (
        "GET /v1/agent/members",
        "Tags.commit",
        "addition: the tags commit and reads",
    ),
    (
        "GET /v1/agent/members",
        "Tags.reads",
        "addition: the tags commit and reads",
    ),
    (
        "GET /v1/agent/members",
        "Tags.rpc_tls",
        "addition: the tag rpc_tls",
    ),
    ("*", "PeerName", "PeerName is an empty string"),
    (
        "GET /v1/agent/service",
        "Locality",
        "addition: the metadata region and zone is the locality of a service",
    ),
    (
        "GET /v1/agent/health/service/",
        "Service.Locality",
        "addition: the metadata region and zone is the locality of a service",
    ),
    ("*", "ServiceLocality", "ServiceLocality is null"),
    (
        "GET /v1/kv/",
        "=header x-consul-effective-consistency",
        "KV reads have the same headers",
    ),
    (
        "GET /v1/session/",
        "=header x-consul-effective-consistency",
        "session reads have the same headers",
    ),
    (
        "GET /v1/config/",
        "=header x-consul-effective-consistency",
        "config reads have the same headers",
    ),
    (
        "PUT /v1/config$",
        "=text",
        "400 begins with Request decoding failed",
    ),
    (
        "PUT /v1/event/fire/bad",
        "=text",
        "the text after the colon may differ",
    ),
    (
        "PUT /v1/kv/x?acquire=zzz",
        "=text",
        "invalid session \"<id>\"",
    ),
    (
        "PUT /v1/session/create",
        "=text",
        "the text for an invalid body may differ",
    ),
    (
        "GET /v1/session/info/bad",
        "=status",
        "an id that is not a UUID is unknown",
    ),
    (
        "GET /v1/session/info/bad",
        "=text",
        "an id that is not a UUID is unknown",
    ),
    (
        "GET /v1/session/info/bad",
        "=header content-type",
        "an id that is not a UUID is unknown",
    ),
    (
        "GET /v1/session/info/bad",
        "=header x-consul-knownleader",
        "X-Consul-KnownLeader",
    ),
    (
        "PUT /v1/session/destroy/bad",
        "=status",
        "destroying an unknown session succeeds",
    ),
    (
        "PUT /v1/session/destroy/bad",
        "=text",
        "destroying an unknown session succeeds",
    ),
    (
        "PUT /v1/session/destroy/bad",
        "=header content-type",
        "destroying an unknown session succeeds",
    ),
    (
        "GET /v1/kv/lock",
        "[].LockIndex",
        "a plain write keeps LockIndex",
    ),
    (
        "PUT /v1/agent/check/deregister/none",
        "=status",
        "an unknown check is 404",
    ),
    (
        "PUT /v1/agent/check/deregister/none",
        "=text",
        "an unknown check is 404 with this text",
    ),
    (
        "PUT /v1/agent/check/deregister/none",
        "=header content-type",
        "text errors are text/plain",
    ),
    (
        "PUT /v1/agent/service/maintenance/none",
        "=text",
        "same text as for deregistration",
    ),
    ("GET /v1/nope", "=text", "unknown path"),
    ("GET /nope", "=text", "unknown path"),
    (
        "GET /v1/nope",
        "=header content-type",
        "text errors are text/plain",
    ),
    (
        "GET /nope",
        "=header content-type",
        "text errors are text/plain",
    ),
    ("GET /v1/nope", "=header vary", "Vary on all responses"),
    ("GET /nope", "=header vary", "Vary on all responses"),
    (
        "GET /v1/nope",
        "=header x-consul-default-acl-policy",
        "on all responses below /v1",
    ),
    (
        "GET /nope",
        "=header x-consul-default-acl-policy",
        "on all responses below /v1; allowed elsewhere",
    ),
    (
        "GET /v1/catalog/services?filter",
        "=consul",
        "only instances that match the filter contribute",
    ),
    (
        "GET /v1/catalog/services?filter",
        "=min",
        "only instances that match the filter contribute",
    ),
    (
        "GET /v1/connect/",
        "=header x-consul-effective-consistency",
        "connect reads have the same headers",
    ),
    (
        "GET /v1/connect/ca/configuration",
        "=Config.RotationPeriod",
        "Config has RotationPeriod",
    ),
    (
        "GET /v1/connect/ca/configuration",
        "=Config.RootCertTTL",
        "Config has RootCertTTL, which is newer than the recording",
    ),
    (
        "GET /v1/agent/connect/ca/leaf/",
        "=header x-consul-knownleader",
        "leaf has the index headers",
    ),
    (
        "GET /v1/agent/connect/ca/leaf/",
        "=header x-consul-lastcontact",
        "leaf has the index headers",
    ),
    (
        "GET /v1/discovery-chain/",
        "Partition",
        "Partition is default",
    ),
    (
        "GET /v1/discovery-chain/",
        "=Chain.Default",
        "Default is true without config entries",
    ),
    (
        "GET /v1/operator/raft/configuration",
        "Servers[].LastIndex",
        "servers have LastIndex",
    ),
    (
        "GET /v1/operator/keyring",
        "=text",
        "without gossip encryption, 500 with a text about an empty keyring",
    ),
    (
        "PUT /v1/txn [{\"KV\": {\"Verb\": \"get\", \"Key\": \"k0\"}}",
        "=status",
        "the limit is 128 operations, 64 in older versions",
    ),
    (
        "PUT /v1/txn [{\"KV\": {\"Verb\": \"get\", \"Key\": \"k0\"}}",
        "=text",
        "the limit is 128 operations, 64 in older versions",
    ),
    (
        "PUT /v1/txn [{\"KV\": {\"Verb\": \"get\", \"Key\": \"k0\"}}",
        "=header content-type",
        "the limit is 128 operations, 64 in older versions",
    ),
    (
        "PUT /v1/txn [{\"KV\": {\"Verb\": \"get\", \"Key\": \"k0\"}}",
        "=header x-consul-knownleader",
        "the limit is 128 operations, 64 in older versions",
    ),
    (
        "PUT /v1/txn [{\"KV\": {\"Verb\": \"get\", \"Key\": \"k0\"}}",
        "=header x-consul-lastcontact",
        "the limit is 128 operations, 64 in older versions",
    ),
    (
        "GET /v1/agent/metrics",
        "=status",
        "JSON; the recorded node failed at a NaN value",
    ),
    (
        "GET /v1/agent/metrics",
        "=text",
        "JSON; the recorded node failed at a NaN value",
    ),
    (
        "GET /v1/agent/metrics",
        "=header content-type",
        "JSON; the recorded node failed at a NaN value",
    ),
    (
        "GET /v1/agent/version",
        "=status",
        "later versions return SHA, BuildDate, HumanVersion and FIPS",
    ),
    (
        "GET /v1/agent/version",
        "=text",
        "later versions return SHA, BuildDate, HumanVersion and FIPS",
    ),
    (
        "GET /v1/agent/version",
        "=header content-type",
        "JSON is application/json",
    ),
    (
        "GET /v1/agent/version",
        "=header vary",
        "Vary on all responses",
    ),
    (
        "GET /v1/agent/version",
        "=header x-consul-default-acl-policy",
        "on all responses below /v1",
    ),
    ("PUT /v1/agent/join/", "=text", "500 with the reason"),
    ("GET /v1/agent/monitor", "=text", "400 Unknown log level"),
    // Values of this node.
    (
        "GET /v1/agent/members",
        "[].Port",
        "default port; the recorded node used a random one",
    ),
    ("GET /v1/agent/members", "Tags.id", "the node's own id"),
    ("GET /v1/agent/members", "Tags.port", "default port"),
    (
        "GET /v1/agent/members",
        "Tags.wan_join_port",
        "default port",
    ),
    (
        "GET /v1/catalog/service/consul",
        "ServicePort",
        "the service consul has the server's port",
    ),
    (
        "GET /v1/catalog/node/n1",
        "=Services.consul.Port",
        "the service consul has the server's port",
    ),
    (
        "GET /v1/catalog/node-services/n1",
        "Services[].Port",
        "the server's port; Port is always present",
    ),
    (
        "GET /v1/health/service/consul",
        "Service.Port",
        "the service consul has the server's port",
    ),
    (
        "*",
        "Meta.non_voter",
        "Meta has raft, serf and version information, without fixed keys",
    ),
    (
        "*",
        "Meta.read_replica",
        "Meta has raft, serf and version information, without fixed keys",
    ),
    (
        "*",
        "Meta.serf_protocol_max",
        "Meta has raft, serf and version information, without fixed keys",
    ),
    (
        "*",
        "Meta.serf_protocol_min",
        "Meta has raft, serf and version information, without fixed keys",
    ),
    (
        "*",
        "Meta.version",
        "Meta has raft, serf and version information",
    ),
    (
        "*",
        "ServiceMeta.non_voter",
        "Meta has raft, serf and version information, without fixed keys",
    ),
    (
        "*",
        "ServiceMeta.read_replica",
        "Meta has raft, serf and version information, without fixed keys",
    ),
    (
        "*",
        "ServiceMeta.serf_protocol_max",
        "Meta has raft, serf and version information, without fixed keys",
    ),
    (
        "*",
        "ServiceMeta.serf_protocol_min",
        "Meta has raft, serf and version information, without fixed keys",
    ),
    (
        "*",
        "ServiceMeta.version",
        "Meta has raft, serf and version information",
    ),
    (
        "GET /v1/catalog/nodes$",
        "=",
        "the node e3 was refused because of its check",
    ),
    // Deviations of this project.
    ("*", "TaggedAddresses", "empty maps are {}, not null"),
    (
        "GET /v1/catalog/node",
        "Meta",
        "empty maps are {}, not null",
    ),
    (
        "GET /v1/health/service/web",
        "Service.Meta",
        "empty maps are {}, not null",
    ),
    ("GET /v1/catalog/node", "Port", "Port is always present"),
    (
        "*",
        "Interval",
        "as configured, or empty; any string is allowed",
    ),
    (
        "*",
        "Timeout",
        "as configured, or empty; any string is allowed",
    ),
    (
        "GET /v1/agent/health/service/",
        "Definition.Body",
        "Definition is {} for checks of the agent",
    ),
    (
        "GET /v1/agent/health/service/",
        "Definition.DeregisterCriticalServiceAfter",
        "Definition is {}",
    ),
    (
        "GET /v1/agent/health/service/",
        "Definition.GRPC",
        "Definition is {}",
    ),
    (
        "GET /v1/agent/health/service/",
        "Definition.GRPCUseTLS",
        "Definition is {}",
    ),
    (
        "GET /v1/agent/health/service/",
        "Definition.HTTP",
        "Definition is {}",
    ),
    (
        "GET /v1/agent/health/service/",
        "Definition.Header",
        "Definition is {}",
    ),
    (
        "GET /v1/agent/health/service/",
        "Definition.Method",
        "Definition is {}",
    ),
    (
        "GET /v1/agent/health/service/",
        "Definition.TCP",
        "Definition is {}",
    ),
    (
        "GET /v1/agent/health/service/",
        "Definition.TLSServerName",
        "Definition is {}",
    ),
    (
        "GET /v1/agent/health/service/",
        "Definition.TLSSkipVerify",
        "Definition is {}",
    ),
    (
        "GET /v1/agent/health/service/",
        "Checks[].ExposedPort",
        "ExposedPort is 0",
    ),
    (
        "GET /v1/agent/health/service/",
        "Checks[].Type",
        "Type is the kind of the check",
    ),
    (
        "GET /v1/agent/health/service/",
        "Checks[].ServiceTags",
        "empty lists are [], not null",
    ),
    (
        "GET /v1/agent/health/service/",
        "=header content-type",
        "text is text/plain; charset=utf-8",
    ),
    (
        "GET /v1/kv/a?index=-1",
        "=status",
        "index=-1 counts as absent",
    ),
    (
        "GET /v1/kv/a?index=-1",
        "=text",
        "index=-1 counts as absent",
    ),
    (
        "GET /v1/kv/a?index=-1",
        "=header content-type",
        "index=-1 counts as absent",
    ),
    (
        "GET /v1/kv/a?index=-1",
        "=header x-consul-index",
        "index=-1 counts as absent",
    ),
    (
        "GET /v1/kv/a?index=-1",
        "=header x-consul-knownleader",
        "index=-1 counts as absent",
    ),
    (
        "GET /v1/kv/a?index=-1",
        "=header x-consul-lastcontact",
        "index=-1 counts as absent",
    ),
    (
        "GET /v1/kv/a?index=-1",
        "=header x-consul-query-backend",
        "index=-1 counts as absent",
    ),
    (
        "GET /v1/snapshot",
        "=text",
        "the content of the archive may differ",
    ),
    (
        "GET /v1/snapshot",
        "=header x-consul-effective-consistency",
        "snapshots have the same headers",
    ),
    (
        "GET /v1/internal/ui/",
        "=header x-consul-effective-consistency",
        "internal reads have the same headers",
    ),
    (
        "GET /v1/internal/ui/services",
        "[].ExternalSources",
        "empty lists are [], not null",
    ),
    (
        "GET /v1/internal/ui/services",
        "[].Tags",
        "empty lists are [], not null",
    ),
    (
        "GET /v1/internal/ui/",
        "ServiceTags",
        "empty lists are [], not null",
    ),
    (
        "GET /v1/internal/ui/",
        "Services[].Tags",
        "empty lists are [], not null",
    ),
    (
        "GET /v1/internal/ui/",
        "Meta",
        "empty maps are {}, not null",
    ),
    (
        "GET /v1/internal/ui/",
        "Services[].Port",
        "the server's port; Port is always present",
    ),
    (
        "GET /v1/internal/ui/nodes",
        "=",
        "the node e3 was refused because of its check",
    ),
    (
        "GET /v1/query",
        "Service.IgnoreCheckIDs",
        "empty lists are [], not null",
    ),
    (
        "GET /v1/query",
        "Service.NodeMeta",
        "empty maps are {}, not null",
    ),
    (
        "GET /v1/query",
        "Service.ServiceMeta",
        "empty maps are {}, not null",
    ),
    (
        "GET /v1/query/",
        "=header x-consul-index",
        "404 responses have the index headers, too",
    ),
    (
        "GET /v1/query/",
        "=header x-consul-knownleader",
        "404 responses have the index headers, too",
    ),
    (
        "GET /v1/query/",
        "=header x-consul-lastcontact",
        "404 responses have the index headers, too",
    ),
    (
        "GET /v1/query/",
        "=header x-consul-query-backend",
        "404 responses have the index headers, too",
    ),
    (
        "GET /v1/query/",
        "=header x-consul-effective-consistency",
        "404 responses have the index headers, too",
    ),
    ("POST /v1/query", "=text", "error texts without prefix"),
    (
        "GET /v1/coordinate/node",
        "=header x-consul-effective-consistency",
        "coordinate reads have the index headers",
    ),
    (
        "GET /v1/coordinate/node/",
        "=header x-consul-index",
        "404 responses have the index headers, too",
    ),
    (
        "GET /v1/coordinate/node/",
        "=header x-consul-knownleader",
        "404 responses have the index headers, too",
    ),
    (
        "GET /v1/coordinate/node/",
        "=header x-consul-lastcontact",
        "404 responses have the index headers, too",
    ),
    (
        "GET /v1/coordinate/node/",
        "=header x-consul-query-backend",
        "404 responses have the index headers, too",
    ),
    ("PUT /v1/txn", "Meta", "empty maps are {}, not null"),
    ("PUT /v1/txn", "Tags", "empty lists are [], not null"),
    ("PUT /v1/txn", "ServiceTags", "empty lists are [], not null"),
    (
        "PUT /v1/txn",
        "=text",
        "the text after the colon names the field",
    ),
    // Errors of the client have the status 400 and a more detailed text.
    (
        "GET /v1/health/service/web?filter",
        "=status",
        "an invalid filter is 400 in later versions",
    ),
    (
        "GET /v1/health/service/web?filter",
        "=text",
        "the text begins with the same words",
    ),
    (
        "GET /v1/agent/services?filter",
        "=status",
        "an invalid filter is 400 in later versions",
    ),
    (
        "GET /v1/agent/services?filter",
        "=text",
        "the text begins with the same words",
    ),
    (
        "GET /v1/health/service/web?passing=maybe",
        "=header x-consul-effective-consistency",
        "invalid parameters are refused before the read",
    ),
    (
        "GET /v1/health/service/web?passing=maybe",
        "=header x-consul-index",
        "invalid parameters are refused before the read",
    ),
    (
        "GET /v1/health/service/web?passing=maybe",
        "=header x-consul-knownleader",
        "invalid parameters are refused before the read",
    ),
    (
        "GET /v1/health/service/web?passing=maybe",
        "=header x-consul-lastcontact",
        "invalid parameters are refused before the read",
    ),
    (
        "GET /v1/health/service/web?passing=maybe",
        "=header x-consul-query-backend",
        "invalid parameters are refused before the read",
    ),
    (
        "PUT /v1/agent/service/register",
        "=status",
        "invalid input is 400; ports are 0 to 65535",
    ),
    (
        "PUT /v1/agent/service/register",
        "=header content-type",
        "text errors are text/plain",
    ),
    (
        "PUT /v1/catalog/register",
        "=status",
        "three values are valid for Status; invalid input is 400",
    ),
    (
        "PUT /v1/catalog/register",
        "=json",
        "three values are valid for Status; invalid input is 400",
    ),
    (
        "PUT /v1/catalog/register",
        "=header content-type",
        "text errors are text/plain",
    ),
    (
        "PUT /v1/agent/service/register",
        "=text",
        "the text after the colon names the field",
    ),
    (
        "PUT /v1/agent/check/register",
        "=text",
        "the text after `Invalid check: ` may differ",
    ),
    (
        "PUT /v1/agent/check/update/mem",
        "=text",
        "the text names the status",
    ),
    ("PUT /v1/kv/f?flags", "=status", "invalid input is 400"),
    ("PUT /v1/kv/f?flags", "=text", "invalid input is 400"),
    ("PUT /v1/kv/n?cas=abc", "=status", "invalid input is 400"),
    ("PUT /v1/kv/n?cas=abc", "=text", "invalid input is 400"),
    ("GET /$", "=text", "301 to /ui/; the body may differ"),
    (
        "GET /$",
        "=header content-type",
        "301 to /ui/; the body may differ",
    ),
];
