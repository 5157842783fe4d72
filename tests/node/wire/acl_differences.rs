//! The intended differences from the recording of a node with access control, each with its reason.

use crate::wire::differences::{self, Difference};

/// The differences from the recording with access control.
pub(crate) fn all() -> Vec<Difference> {
    differences::of(TABLE)
}

const TABLE: &[(&str, &str, &str)] = &[
    (
        "*",
        "=header x-consul-effective-consistency",
        "reads have the same headers",
    ),
    (
        "GET /v1/acl/token",
        "=header x-consul-index",
        "permissions are checked before the read",
    ),
    (
        "GET /v1/catalog/",
        "=header x-consul-index",
        "unknown tokens are refused before the read",
    ),
    (
        "GET /v1/acl/token",
        "=header x-consul-knownleader",
        "permissions are checked before the read",
    ),
    (
        "GET /v1/catalog/",
        "=header x-consul-knownleader",
        "unknown tokens are refused before the read",
    ),
    (
        "GET /v1/acl/token",
        "=header x-consul-lastcontact",
        "permissions are checked before the read",
    ),
    (
        "GET /v1/catalog/",
        "=header x-consul-lastcontact",
        "unknown tokens are refused before the read",
    ),
    (
        "GET /v1/acl/token",
        "=header x-consul-query-backend",
        "permissions are checked before the read",
    ),
    (
        "GET /v1/catalog/",
        "=header x-consul-query-backend",
        "unknown tokens are refused before the read",
    ),
    (
        "GET /v1/acl/tokens",
        "=text",
        "the text names the token and the missing permission",
    ),
    (
        "PUT /v1/kv/a/1",
        "=text",
        "the text names the token and the missing permission",
    ),
    (
        "GET /v1/kv/a/1",
        "=text",
        "the text names the token and the missing permission",
    ),
    (
        "GET /v1/kv/b",
        "=text",
        "the text names the token and the missing permission",
    ),
    (
        "PUT /v1/agent/service/register",
        "=text",
        "the text names the token and the missing permission",
    ),
    (
        "GET /v1/agent/self",
        "=text",
        "the text names the token and the missing permission",
    ),
    (
        "PUT /v1/session/create",
        "=text",
        "the text names the token and the missing permission",
    ),
    (
        "PUT /v1/event/fire/x",
        "=text",
        "the text names the token and the missing permission",
    ),
    (
        "PUT /v1/catalog/register",
        "=text",
        "the text names the token and the missing permission",
    ),
    (
        "PUT /v1/agent/check/register",
        "=text",
        "the text names the token and the missing permission",
    ),
    (
        "GET /v1/operator/raft/configuration",
        "=text",
        "the text names the token and the missing permission",
    ),
    (
        "GET /v1/snapshot",
        "=text",
        "the text names the token and the missing permission",
    ),
    (
        "POST /v1/query",
        "=text",
        "the text names the token and the missing permission",
    ),
    (
        "PUT /v1/txn",
        "What",
        "the text names the token and the missing permission",
    ),
    ("PUT /v1/event/fire/x", "=status", "ACL not found is 403"),
    (
        "POST /v1/acl/logout",
        "=text",
        "only tokens of a login can log out; the text after the colon may differ",
    ),
    (
        "PUT /v1/acl/bootstrap",
        "=text",
        "the reset index is the node's own",
    ),
    (
        "PUT /v1/acl/policy",
        "=text",
        "the text after the colon names the accepted values",
    ),
    ("PUT /v1/acl/policy", "=status", "invalid rules are refused"),
    ("PUT /v1/acl/policy", "=json", "invalid rules are refused"),
    (
        "PUT /v1/acl/policy",
        "=header content-type",
        "invalid rules are refused",
    ),
    (
        "PUT /v1/acl/token",
        "=text",
        "ids are UUIDs; the text may differ",
    ),
    (
        "DELETE /v1/acl/policy/x",
        "=text",
        "ids are UUIDs; the text may differ",
    ),
    (
        "GET /v1/acl/token",
        "Description",
        "Description is Initial Management Token",
    ),
    ("GET /v1/acl/tokens", "Legacy", "list entries have Legacy"),
    (
        "GET /v1/acl/policies",
        "Description",
        "descriptions of built-in policies may differ",
    ),
    (
        "GET /v1/acl/policies",
        "Name",
        "later versions have builtin/global-read-only",
    ),
    (
        "GET /v1/acl/policy/name",
        "=status",
        "an unknown policy is 404 in later versions",
    ),
    (
        "GET /v1/acl/policy/name",
        "=text",
        "the text ends with the same words",
    ),
    (
        "GET /v1/acl/replication",
        "LastErrorMessage",
        "field of later versions",
    ),
    (
        "*",
        "=header x-consul-results-filtered-by-acls",
        "on reads with rows left out",
    ),
    (
        "*",
        "=header x-callboard-missing-permission",
        "on reads with rows left out",
    ),
    (
        "GET /v1/agent/members",
        "[].Port",
        "the node's own id, ports and version",
    ),
    (
        "GET /v1/agent/members",
        "Tags.build",
        "the node's own id, ports and version",
    ),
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
    (
        "GET /v1/agent/members",
        "Tags.grpc_port",
        "the node's own id, ports and version",
    ),
    (
        "GET /v1/agent/members",
        "Tags.grpc_tls_port",
        "the node's own id, ports and version",
    ),
    (
        "GET /v1/agent/members",
        "Tags.id",
        "the node's own id, ports and version",
    ),
    (
        "GET /v1/agent/members",
        "Tags.port",
        "the node's own id, ports and version",
    ),
    (
        "GET /v1/agent/members",
        "Tags.wan_join_port",
        "the node's own id, ports and version",
    ),
    (
        "GET /v1/catalog/nodes",
        "Meta",
        "the node's Meta has consul-version",
    ),
    (
        "GET /v1/catalog/nodes",
        "TaggedAddresses",
        "the node registers with its addresses",
    ),
    (
        "GET /v1/health/service/consul",
        "Node.Meta",
        "the node's Meta has consul-version",
    ),
    (
        "GET /v1/health/service/consul",
        "Node.TaggedAddresses",
        "the node registers with its addresses",
    ),
    (
        "GET /v1/health/service/consul",
        "Meta.non_voter",
        "Meta has raft, serf and version information, without fixed keys",
    ),
    (
        "GET /v1/health/service/consul",
        "Meta.read_replica",
        "Meta has raft, serf and version information, without fixed keys",
    ),
    (
        "GET /v1/health/service/consul",
        "Meta.serf_protocol_max",
        "Meta has raft, serf and version information, without fixed keys",
    ),
    (
        "GET /v1/health/service/consul",
        "Meta.serf_protocol_min",
        "Meta has raft, serf and version information, without fixed keys",
    ),
    (
        "GET /v1/health/service/consul",
        "Meta.version",
        "Meta has raft, serf and version information, without fixed keys",
    ),
    (
        "GET /v1/health/service/consul",
        "PeerName",
        "PeerName is an empty string",
    ),
    (
        "GET /v1/health/service/consul",
        "Service.Port",
        "the service consul has the server's port",
    ),
];
