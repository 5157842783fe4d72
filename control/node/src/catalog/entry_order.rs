//! The order in which an import and `config apply` first try to write config entries.

use callboard_proto::config_entry::EntryKind;

/// The position of a kind in the order of writing: an entry follows those that it refers to.
#[must_use]
pub fn kind_order(kind: &str) -> usize {
    match kind.parse() {
        Ok(EntryKind::ProxyDefaults | EntryKind::Mesh | EntryKind::JwtProvider) => 0,
        Ok(EntryKind::InlineCertificate | EntryKind::FileSystemCertificate) => 1,
        Ok(EntryKind::ServiceDefaults) => 2,
        Ok(EntryKind::ServiceResolver) => 3,
        Ok(EntryKind::ServiceSplitter) => 4,
        Ok(EntryKind::ServiceRouter) => 5,
        Ok(EntryKind::HttpRoute | EntryKind::TcpRoute) => 7,
        Ok(EntryKind::BoundApiGateway) => 8,
        _ => 6,
    }
}
