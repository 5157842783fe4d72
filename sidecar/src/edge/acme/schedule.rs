//! Decides what an edge asks of the CA next, and when. Pure; times are in seconds since 1970.

use std::ops::Range;

use callboard_proto::api::acme::{CaState, HostState, IssuedCertificate, LastFailure};
use callboard_proto::api::traffic::OrderFailure;

const MINUTE: i64 = 60;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

/// The longest wait after the CA has refused.
const REFUSAL_WAIT_MAX: i64 = 4 * HOUR;
/// The longest wait after the CA was not available.
const OUTAGE_WAIT_MAX: i64 = 5 * MINUTE;

/// One piece of work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Task {
    /// Get a certificate.
    Order,
    /// Ask when to renew the present one (RFC 9773).
    AskAdvice,
}

/// Why an attempt has failed.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) cause: OrderFailure,
    pub(super) detail: String,
    /// The seconds that the CA asks us to wait.
    pub(super) retry_after: i64,
    /// Whether the CA has forgotten the account.
    pub(super) lost_account: bool,
}

/// What a CA says about the renewal of a certificate.
#[derive(Debug)]
pub(super) struct Advice {
    pub(super) window: Range<i64>,
    /// The seconds after which to ask again.
    pub(super) ask_after: i64,
}

/// Returns the most urgent work for these hosts; none while another process works.
pub(super) fn next_task(
    state: &CaState,
    hosts: &[String],
    holder: &str,
    now: i64,
) -> Option<(String, Task)> {
    let claim = state.claim.as_ref();
    if claim.is_some_and(|claim| claim.holder != holder && claim.until > now) {
        return None;
    }

    let unknown = HostState::default();
    let due = hosts.iter().filter_map(|host| {
        let state = state.hosts.get(host).unwrap_or(&unknown);
        Some((host, state, due_task(state, now)?))
    });

    // A host that keeps failing must not hold up the others.
    let (host, _, task) = due.min_by_key(|(_, state, task)| {
        let not_after = state.certificate.as_ref().map(|it| it.not_after);
        (*task == Task::AskAdvice, state.retry_at, not_after)
    })?;
    Some((host.clone(), task))
}

fn due_task(state: &HostState, now: i64) -> Option<Task> {
    match &state.certificate {
        Some(present) if now < present.renew_at => {
            (now >= present.ask_at).then_some(Task::AskAdvice)
        }
        _ => (now >= state.retry_at).then_some(Task::Order),
    }
}

/// Returns the state of a host that has got a certificate with this validity.
pub(super) fn after_success(
    mut certificate: IssuedCertificate,
    validity: Range<i64>,
    now: i64,
) -> HostState {
    // A third of a short life would leave little time to mend a fault.
    let lifetime = validity.end - validity.start;
    let left = if lifetime < 10 * DAY {
        lifetime / 2
    } else {
        lifetime / 3
    };
    certificate.not_after = validity.end;
    certificate.renew_at = validity.end - left;
    certificate.ask_at = now;

    HostState {
        certificate: Some(certificate),
        // A wrong clock or wrong advice must not cause one order after the other.
        retry_at: now + (lifetime / 4).min(DAY),
        ..HostState::default()
    }
}

/// Notes a failed attempt. The certificate stays.
pub(super) fn after_failure(state: &mut HostState, failure: &Failure, now: i64) {
    let wait = if failure.cause == OrderFailure::CaAway {
        state.outages += 1;
        (2_i64.saturating_pow(state.outages)).min(OUTAGE_WAIT_MAX)
    } else {
        // Let's Encrypt allows five failed validations of a name in an hour.
        let wait = MINUTE.saturating_mul(3_i64.saturating_pow(state.refusals));
        state.refusals += 1;
        state.outages = 0;
        state.order = None;
        wait.min(REFUSAL_WAIT_MAX)
    };

    state.retry_at = now + wait.max(failure.retry_after.min(7 * DAY));
    state.failure = Some(LastFailure {
        cause: failure.cause,
        detail: failure.detail.clone(),
    });
}

/// Applies the CA's advice, if it has given any. `random` spreads the renewals over its window.
pub(super) fn after_advice(
    certificate: &mut IssuedCertificate,
    advice: Option<&Advice>,
    random: u32,
    now: i64,
) {
    let Some(Advice { window, ask_after }) = advice.filter(|it| !it.window.is_empty()) else {
        certificate.ask_at = now + 6 * HOUR;
        return;
    };

    certificate.is_advised = true;
    certificate.ask_at = now + (*ask_after).clamp(MINUTE, DAY);
    if !window.contains(&certificate.renew_at) {
        let chosen = window.start + i64::from(random) % (window.end - window.start);
        certificate.renew_at = chosen.min(certificate.not_after);
    }
}

/// Forgets the hosts for which no edge has got or tried anything lately. One whose route is only
/// removed for a while keeps its certificate.
pub(super) fn forget_unused(state: &mut CaState, now: i64) {
    state.hosts.retain(|_, host| {
        let not_after = host.certificate.as_ref().map_or(0, |it| it.not_after);
        not_after.max(host.retry_at) + DAY > now
    });
}

#[cfg(test)]
mod tests {
    use callboard_proto::api::acme::Claim;

    use super::*;

    fn failure(cause: OrderFailure) -> Failure {
        Failure {
            cause,
            detail: String::new(),
            retry_after: 0,
            lost_account: false,
        }
    }

    fn issued(lifetime: i64) -> HostState {
        after_success(IssuedCertificate::default(), 0..lifetime, 0)
    }

    #[test]
    fn no_hour_has_more_than_five_refusals_whatever_outages_lie_between() {
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut state = HostState::default();
            let mut refused_at = Vec::new();
            while refused_at.len() < 80 {
                let now = state.retry_at;
                assert_eq!(due_task(&state, now - 1), None);
                assert_eq!(due_task(&state, now), Some(Task::Order));

                let is_outage = random.u8(..3) == 0;
                let cause = if is_outage {
                    OrderFailure::CaAway
                } else {
                    OrderFailure::Dns
                };
                after_failure(&mut state, &failure(cause), now);
                refused_at.extend((!is_outage).then_some(now));
            }
            assert!(
                refused_at.windows(6).all(|six| six[5] - six[0] > HOUR),
                "seed {seed}"
            );
        }
    }

    #[test]
    fn the_wait_that_the_ca_asks_for_is_kept() {
        let mut state = issued(90 * DAY);
        let mut limited = failure(OrderFailure::RateLimited);
        limited.retry_after = DAY;
        after_failure(&mut state, &limited, 60 * DAY);

        assert_eq!(state.retry_at, 61 * DAY);
        assert!(state.certificate.is_some());
    }

    #[test]
    fn a_short_certificate_is_renewed_at_half_its_life_and_a_long_one_at_two_thirds() {
        for (days, renewed_on) in [(6, 3), (45, 30), (90, 60)] {
            let state = issued(days * DAY);
            assert_ne!(due_task(&state, renewed_on * DAY - 1), Some(Task::Order));
            assert_eq!(due_task(&state, renewed_on * DAY), Some(Task::Order));
        }
    }

    #[test]
    fn advice_moves_the_renewal_into_its_window_once() {
        let mut certificate = issued(90 * DAY).certificate.unwrap();
        let advice = Advice {
            window: 10 * DAY..12 * DAY,
            ask_after: 6 * HOUR,
        };
        for random in [5, 9] {
            after_advice(&mut certificate, Some(&advice), random, DAY);
            assert_eq!(certificate.renew_at, 10 * DAY + 5);
            assert_eq!(certificate.ask_at, DAY + 6 * HOUR);
        }

        after_advice(&mut certificate, None, 0, 2 * DAY);
        assert_eq!(certificate.renew_at, 10 * DAY + 5);
    }

    #[test]
    fn the_claim_of_another_process_holds_until_its_end() {
        let state = CaState {
            claim: Some(Claim {
                holder: "other".to_owned(),
                until: 10,
            }),
            ..CaState::default()
        };
        let hosts = ["a.test".to_owned()];
        assert_eq!(next_task(&state, &hosts, "own", 9), None);
        assert!(next_task(&state, &hosts, "own", 10).is_some());
    }
}
