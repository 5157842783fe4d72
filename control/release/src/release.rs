//! The row of a release, and the record that it keeps of its own course.

pub use callboard_proto::api::release::{Cause, ReleaseState};
pub(crate) use callboard_registry::Release;

/// How many earlier decisions a release keeps.
const DECISIONS_KEPT: usize = 32;

/// Makes `next` the row that follows `last`, the stored release of its service.
pub(crate) fn following(last: Option<&Release>, mut next: Release, now_ms: u64) -> Release {
    next.revision = last.map_or(0, |last| last.revision) + 1;

    let before = last.filter(|last| last.id == next.id);
    let was_running = before.is_some_and(|before| before.state == ReleaseState::Running);
    if next.state == ReleaseState::Running && !was_running {
        next.started_ms = now_ms;
    }

    // The end of its effect is no decision.
    if before.is_none_or(|before| before.decision() != next.decision()) {
        next.time_ms = now_ms;
        next.earlier.extend(before.map(Release::decision));
        next.earlier
            .drain(..next.earlier.len().saturating_sub(DECISIONS_KEPT));
    }
    next
}
