//! The intended differences from the recorded responses, each with the section of the API contract that requires it.
//!
//! The recording is of Consul 1.10. The contract follows later versions, and names the deviations of this project.

/// An intended difference.
#[derive(Debug)]
pub(crate) struct Difference {
    /// The start of the request: method, path and body, separated by spaces. `*` matches every request. With `$` at the
    /// end, method and path must match completely.
    request: &'static str,
    /// The end of the path of the difference: a key, `header X`, `status` or `text`. With `=` at the start, the whole path
    /// must match.
    place: &'static str,
    /// The section of the contract that requires it.
    pub(crate) contract: &'static str,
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

/// The differences of a table with the columns request, place and contract.
pub(crate) fn of(table: &[(&'static str, &'static str, &'static str)]) -> Vec<Difference> {
    table.iter().map(|&(request, place, contract)| Difference { request, place, contract }).collect()
}

const TABLE: &[(&str, &str, &str)] = &[
    ("GET /v1/connect/intentions/match", "header x-callboard-default-intention-policy", "an addition, for enforcers"),
    // Additions and changes in later versions.
    ("*", "Meta.consul-version", "1: the node's Meta has consul-version"),
    ("*", "NodeMeta.consul-version", "1: the node's Meta has consul-version"),
    ("GET /v1/agent/self", "=Config.BuildDate", "6.1: Config has BuildDate"),
    (
        "GET /v1/agent/self",
        "=xDS",
        "6.1: top-level keys are exactly Config, DebugConfig, Coord, Member, Stats, Meta, xDS",
    ),
    ("GET /v1/agent/members", "Tags.grpc_port", "5.10: server tags"),
    ("GET /v1/agent/members", "Tags.grpc_tls_port", "5.10: server tags"),
    ("GET /v1/agent/members", "Tags.build", "5.10: build=1.22.0:…"),
    ("GET /v1/agent/members", "Tags.cluster", "addition: the tags cluster and release"),
    ("GET /v1/agent/members", "Tags.release", "addition: the tags cluster and release"),
    ("*", "PeerName", "5.2: PeerName is an empty string"),
    ("GET /v1/agent/service", "Locality", "addition: the metadata region and zone is the locality of a service"),
    (
        "GET /v1/agent/health/service/",
        "Service.Locality",
        "addition: the metadata region and zone is the locality of a service",
    ),
    ("*", "ServiceLocality", "5.5: ServiceLocality is null"),
    ("GET /v1/kv/", "=header x-consul-effective-consistency", "2.4: KV reads have the same headers"),
    ("GET /v1/session/", "=header x-consul-effective-consistency", "2.4: session reads have the same headers"),
    ("GET /v1/config/", "=header x-consul-effective-consistency", "2.4: config reads have the same headers"),
    ("PUT /v1/config$", "=text", "19: 400 begins with Request decoding failed"),
    ("PUT /v1/event/fire/bad", "=text", "14: the text after the colon is free"),
    ("PUT /v1/kv/x?acquire=zzz", "=text", "11.2: invalid session \"<id>\""),
    ("PUT /v1/session/create", "=text", "12.1: the text for an invalid body is free"),
    ("GET /v1/session/info/bad", "=status", "12.2: an id that is not a UUID is unknown"),
    ("GET /v1/session/info/bad", "=text", "12.2: an id that is not a UUID is unknown"),
    ("GET /v1/session/info/bad", "=header content-type", "12.2: an id that is not a UUID is unknown"),
    ("GET /v1/session/info/bad", "=header x-consul-knownleader", "2.4: X-Consul-KnownLeader"),
    ("PUT /v1/session/destroy/bad", "=status", "12.2: destroying an unknown session succeeds"),
    ("PUT /v1/session/destroy/bad", "=text", "12.2: destroying an unknown session succeeds"),
    ("PUT /v1/session/destroy/bad", "=header content-type", "12.2: destroying an unknown session succeeds"),
    ("GET /v1/kv/lock", "[].LockIndex", "11.2: a plain write keeps LockIndex"),
    ("PUT /v1/agent/check/deregister/none", "=status", "6.11: an unknown check is 404"),
    ("PUT /v1/agent/check/deregister/none", "=text", "6.11: an unknown check is 404 with this text"),
    ("PUT /v1/agent/check/deregister/none", "=header content-type", "2.3: text errors are text/plain"),
    ("PUT /v1/agent/service/maintenance/none", "=text", "6.8: same text as for deregistration"),
    ("GET /v1/nope", "=text", "2.1: unknown path"),
    ("GET /nope", "=text", "2.1: unknown path"),
    ("GET /v1/nope", "=header content-type", "2.3: text errors are text/plain"),
    ("GET /nope", "=header content-type", "2.3: text errors are text/plain"),
    ("GET /v1/nope", "=header vary", "2.4: Vary on all responses"),
    ("GET /nope", "=header vary", "2.4: Vary on all responses"),
    ("GET /v1/nope", "=header x-consul-default-acl-policy", "2.4: on all responses below /v1"),
    ("GET /nope", "=header x-consul-default-acl-policy", "2.4: on all responses below /v1; allowed elsewhere"),
    ("GET /v1/catalog/services?filter", "=consul", "9.3: only instances that match the filter contribute"),
    ("GET /v1/catalog/services?filter", "=min", "9.3: only instances that match the filter contribute"),
    ("GET /v1/connect/", "=header x-consul-effective-consistency", "2.4: connect reads have the same headers"),
    ("GET /v1/connect/ca/configuration", "=Config.RotationPeriod", "20.1: Config has RotationPeriod"),
    (
        "GET /v1/connect/ca/configuration",
        "=Config.RootCertTTL",
        "20.1: Config has RootCertTTL, which is newer than the recording",
    ),
    ("GET /v1/agent/connect/ca/leaf/", "=header x-consul-knownleader", "2.4: leaf has the index headers"),
    ("GET /v1/agent/connect/ca/leaf/", "=header x-consul-lastcontact", "2.4: leaf has the index headers"),
    ("GET /v1/discovery-chain/", "Partition", "20.3: Partition is default"),
    ("GET /v1/discovery-chain/", "=Chain.Default", "20.3: Default is true without config entries"),
    ("GET /v1/operator/raft/configuration", "Servers[].LastIndex", "17: servers have LastIndex"),
    ("GET /v1/operator/keyring", "=text", "17: without gossip encryption, 500 with a text about an empty keyring"),
    (
        "PUT /v1/txn [{\"KV\": {\"Verb\": \"get\", \"Key\": \"k0\"}}",
        "=status",
        "13: the limit is 128 operations, 64 in older versions",
    ),
    (
        "PUT /v1/txn [{\"KV\": {\"Verb\": \"get\", \"Key\": \"k0\"}}",
        "=text",
        "13: the limit is 128 operations, 64 in older versions",
    ),
    (
        "PUT /v1/txn [{\"KV\": {\"Verb\": \"get\", \"Key\": \"k0\"}}",
        "=header content-type",
        "13: the limit is 128 operations, 64 in older versions",
    ),
    (
        "PUT /v1/txn [{\"KV\": {\"Verb\": \"get\", \"Key\": \"k0\"}}",
        "=header x-consul-knownleader",
        "13: the limit is 128 operations, 64 in older versions",
    ),
    (
        "PUT /v1/txn [{\"KV\": {\"Verb\": \"get\", \"Key\": \"k0\"}}",
        "=header x-consul-lastcontact",
        "13: the limit is 128 operations, 64 in older versions",
    ),
    ("GET /v1/agent/metrics", "=status", "6.15: JSON; the recorded node failed at a NaN value"),
    ("GET /v1/agent/metrics", "=text", "6.15: JSON; the recorded node failed at a NaN value"),
    ("GET /v1/agent/metrics", "=header content-type", "6.15: JSON; the recorded node failed at a NaN value"),
    ("GET /v1/agent/version", "=status", "6.15: later versions return SHA, BuildDate, HumanVersion and FIPS"),
    ("GET /v1/agent/version", "=text", "6.15: later versions return SHA, BuildDate, HumanVersion and FIPS"),
    ("GET /v1/agent/version", "=header content-type", "2.3: JSON is application/json"),
    ("GET /v1/agent/version", "=header vary", "2.4: Vary on all responses"),
    ("GET /v1/agent/version", "=header x-consul-default-acl-policy", "2.4: on all responses below /v1"),
    ("PUT /v1/agent/join/", "=text", "6.14: 500 with the reason"),
    ("GET /v1/agent/monitor", "=text", "6.15: 400 Unknown log level"),
    // Values of this node.
    ("GET /v1/agent/members", "[].Port", "1: default port; the recorded node used a random one"),
    ("GET /v1/agent/members", "Tags.id", "5.10: the node's own id"),
    ("GET /v1/agent/members", "Tags.port", "1: default port"),
    ("GET /v1/agent/members", "Tags.wan_join_port", "1: default port"),
    ("GET /v1/catalog/service/consul", "ServicePort", "1: the service consul has the server's port"),
    ("GET /v1/catalog/node/n1", "=Services.consul.Port", "1: the service consul has the server's port"),
    ("GET /v1/catalog/node-services/n1", "Services[].Port", "1: the server's port; 5.2: Port is always present"),
    ("GET /v1/health/service/consul", "Service.Port", "1: the service consul has the server's port"),
    ("*", "Meta.non_voter", "1: Meta has raft, serf and version information, without fixed keys"),
    ("*", "Meta.read_replica", "1: Meta has raft, serf and version information, without fixed keys"),
    ("*", "Meta.serf_protocol_max", "1: Meta has raft, serf and version information, without fixed keys"),
    ("*", "Meta.serf_protocol_min", "1: Meta has raft, serf and version information, without fixed keys"),
    ("*", "Meta.version", "1: Meta has raft, serf and version information"),
    ("*", "ServiceMeta.non_voter", "1: Meta has raft, serf and version information, without fixed keys"),
    ("*", "ServiceMeta.read_replica", "1: Meta has raft, serf and version information, without fixed keys"),
    ("*", "ServiceMeta.serf_protocol_max", "1: Meta has raft, serf and version information, without fixed keys"),
    ("*", "ServiceMeta.serf_protocol_min", "1: Meta has raft, serf and version information, without fixed keys"),
    ("*", "ServiceMeta.version", "1: Meta has raft, serf and version information"),
    ("GET /v1/catalog/nodes$", "=", "5.4: the node e3 was refused because of its check"),
    // Deviations of this project.
    ("*", "TaggedAddresses", "5: empty maps are {}, not null"),
    ("GET /v1/catalog/node", "Meta", "5: empty maps are {}, not null"),
    ("GET /v1/health/service/web", "Service.Meta", "5: empty maps are {}, not null"),
    ("GET /v1/catalog/node", "Port", "5.2: Port is always present"),
    ("*", "Interval", "5.4: as configured, or empty; any string is allowed"),
    ("*", "Timeout", "5.4: as configured, or empty; any string is allowed"),
    ("GET /v1/agent/health/service/", "Definition.Body", "5.4: Definition is {} for checks of the agent"),
    ("GET /v1/agent/health/service/", "Definition.DeregisterCriticalServiceAfter", "5.4: Definition is {}"),
    ("GET /v1/agent/health/service/", "Definition.GRPC", "5.4: Definition is {}"),
    ("GET /v1/agent/health/service/", "Definition.GRPCUseTLS", "5.4: Definition is {}"),
    ("GET /v1/agent/health/service/", "Definition.HTTP", "5.4: Definition is {}"),
    ("GET /v1/agent/health/service/", "Definition.Header", "5.4: Definition is {}"),
    ("GET /v1/agent/health/service/", "Definition.Method", "5.4: Definition is {}"),
    ("GET /v1/agent/health/service/", "Definition.TCP", "5.4: Definition is {}"),
    ("GET /v1/agent/health/service/", "Definition.TLSServerName", "5.4: Definition is {}"),
    ("GET /v1/agent/health/service/", "Definition.TLSSkipVerify", "5.4: Definition is {}"),
    ("GET /v1/agent/health/service/", "Checks[].ExposedPort", "5.4: ExposedPort is 0"),
    ("GET /v1/agent/health/service/", "Checks[].Type", "5.4: Type is the kind of the check"),
    ("GET /v1/agent/health/service/", "Checks[].ServiceTags", "5: empty lists are [], not null"),
    ("GET /v1/agent/health/service/", "=header content-type", "2.3: text is text/plain; charset=utf-8"),
    ("GET /v1/kv/a?index=-1", "=status", "2.6: index=-1 counts as absent"),
    ("GET /v1/kv/a?index=-1", "=text", "2.6: index=-1 counts as absent"),
    ("GET /v1/kv/a?index=-1", "=header content-type", "2.6: index=-1 counts as absent"),
    ("GET /v1/kv/a?index=-1", "=header x-consul-index", "2.6: index=-1 counts as absent"),
    ("GET /v1/kv/a?index=-1", "=header x-consul-knownleader", "2.6: index=-1 counts as absent"),
    ("GET /v1/kv/a?index=-1", "=header x-consul-lastcontact", "2.6: index=-1 counts as absent"),
    ("GET /v1/kv/a?index=-1", "=header x-consul-query-backend", "2.6: index=-1 counts as absent"),
    ("GET /v1/snapshot", "=text", "16: the content of the archive is free"),
    ("GET /v1/snapshot", "=header x-consul-effective-consistency", "2.4: snapshots have the same headers"),
    ("GET /v1/internal/ui/", "=header x-consul-effective-consistency", "2.4: internal reads have the same headers"),
    ("GET /v1/internal/ui/services", "[].ExternalSources", "5: empty lists are [], not null"),
    ("GET /v1/internal/ui/services", "[].Tags", "5: empty lists are [], not null"),
    ("GET /v1/internal/ui/", "ServiceTags", "5: empty lists are [], not null"),
    ("GET /v1/internal/ui/", "Services[].Tags", "5: empty lists are [], not null"),
    ("GET /v1/internal/ui/", "Meta", "5: empty maps are {}, not null"),
    ("GET /v1/internal/ui/", "Services[].Port", "1: the server's port; 5.2: Port is always present"),
    ("GET /v1/internal/ui/nodes", "=", "5.4: the node e3 was refused because of its check"),
    ("GET /v1/query", "Service.IgnoreCheckIDs", "5: empty lists are [], not null"),
    ("GET /v1/query", "Service.NodeMeta", "5: empty maps are {}, not null"),
    ("GET /v1/query", "Service.ServiceMeta", "5: empty maps are {}, not null"),
    ("GET /v1/query/", "=header x-consul-index", "2.4: 404 responses have the index headers, too"),
    ("GET /v1/query/", "=header x-consul-knownleader", "2.4: 404 responses have the index headers, too"),
    ("GET /v1/query/", "=header x-consul-lastcontact", "2.4: 404 responses have the index headers, too"),
    ("GET /v1/query/", "=header x-consul-query-backend", "2.4: 404 responses have the index headers, too"),
    ("GET /v1/query/", "=header x-consul-effective-consistency", "2.4: 404 responses have the index headers, too"),
    ("POST /v1/query", "=text", "15: error texts without prefix"),
    (
        "GET /v1/coordinate/node",
        "=header x-consul-effective-consistency",
        "2.4: coordinate reads have the index headers",
    ),
    ("GET /v1/coordinate/node/", "=header x-consul-index", "2.4: 404 responses have the index headers, too"),
    ("GET /v1/coordinate/node/", "=header x-consul-knownleader", "2.4: 404 responses have the index headers, too"),
    ("GET /v1/coordinate/node/", "=header x-consul-lastcontact", "2.4: 404 responses have the index headers, too"),
    ("GET /v1/coordinate/node/", "=header x-consul-query-backend", "2.4: 404 responses have the index headers, too"),
    ("PUT /v1/txn", "Meta", "5: empty maps are {}, not null"),
    ("PUT /v1/txn", "Tags", "5: empty lists are [], not null"),
    ("PUT /v1/txn", "ServiceTags", "5: empty lists are [], not null"),
    ("PUT /v1/txn", "=text", "13: the text after the colon names the field"),
    // Errors of the client have the status 400 and a more detailed text.
    ("GET /v1/health/service/web?filter", "=status", "4.4: an invalid filter is 400 in later versions"),
    ("GET /v1/health/service/web?filter", "=text", "4.4: the text begins with the same words"),
    ("GET /v1/agent/services?filter", "=status", "4.4: an invalid filter is 400 in later versions"),
    ("GET /v1/agent/services?filter", "=text", "4.4: the text begins with the same words"),
    (
        "GET /v1/health/service/web?passing=maybe",
        "=header x-consul-effective-consistency",
        "2.2: invalid parameters are refused before the read",
    ),
    (
        "GET /v1/health/service/web?passing=maybe",
        "=header x-consul-index",
        "2.2: invalid parameters are refused before the read",
    ),
    (
        "GET /v1/health/service/web?passing=maybe",
        "=header x-consul-knownleader",
        "2.2: invalid parameters are refused before the read",
    ),
    (
        "GET /v1/health/service/web?passing=maybe",
        "=header x-consul-lastcontact",
        "2.2: invalid parameters are refused before the read",
    ),
    (
        "GET /v1/health/service/web?passing=maybe",
        "=header x-consul-query-backend",
        "2.2: invalid parameters are refused before the read",
    ),
    ("PUT /v1/agent/service/register", "=status", "2.2: invalid input is 400; ports are 0 to 65535"),
    ("PUT /v1/agent/service/register", "=header content-type", "2.3: text errors are text/plain"),
    ("PUT /v1/catalog/register", "=status", "5.4: three values are valid for Status; 2.2: invalid input is 400"),
    ("PUT /v1/catalog/register", "=json", "5.4: three values are valid for Status; 2.2: invalid input is 400"),
    ("PUT /v1/catalog/register", "=header content-type", "2.3: text errors are text/plain"),
    ("PUT /v1/agent/service/register", "=text", "6.6: the text after the colon names the field"),
    ("PUT /v1/agent/check/register", "=text", "7.2: the text after `Invalid check: ` is free"),
    ("PUT /v1/agent/check/update/mem", "=text", "6.12: the text names the status"),
    ("PUT /v1/kv/f?flags", "=status", "2.2: invalid input is 400"),
    ("PUT /v1/kv/f?flags", "=text", "2.2: invalid input is 400"),
    ("PUT /v1/kv/n?cas=abc", "=status", "2.2: invalid input is 400"),
    ("PUT /v1/kv/n?cas=abc", "=text", "2.2: invalid input is 400"),
    ("GET /$", "=text", "2.1: 301 to /ui/; the body is free"),
    ("GET /$", "=header content-type", "2.1: 301 to /ui/; the body is free"),
];
