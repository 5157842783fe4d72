//! What the rows mean that an edge of 0.8.0 has written, or is still writing.

use callboard_proto::api::acme::{CaState, Claim, HostState, OpenOrder};

/// Returns the claim of such an edge, which covers all hosts. One without a holder only shows it the
/// claims on single hosts.
pub(super) fn claim_on_all(state: &CaState) -> Option<&Claim> {
    state.claim.as_ref().filter(|it| !it.holder.is_empty())
}

/// Such an edge does not tell the token of its order.
pub(super) fn hides_token(order: &OpenOrder) -> bool {
    order.placed_at == 0 && order.token.is_none()
}

/// Such an edge counts no certificates, and forbids the next order for a day instead.
pub(super) fn end_pause_after_success(row: &mut HostState) {
    if row.issues_count_until == 0 && row.failure.is_none() {
        row.retry_at = 0;
    }
}
