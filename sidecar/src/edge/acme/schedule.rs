//! When a host is due: the waits after a success and after a failure, and the limits of the CA. Pure;
//! times are in seconds since 1970.

use std::ops::Range;

use callboard_proto::api::acme::{Claim, HostState, IssuedCertificate, LastFailure};
use callboard_proto::api::traffic::OrderFailure;

use super::failure::{Failure, Kind};
use super::stored;

pub(super) const MINUTE: i64 = 60;
pub(super) const HOUR: i64 = 60 * MINUTE;
pub(super) const DAY: i64 = 24 * HOUR;

/// The longest wait after the CA has refused.
const REFUSAL_WAIT_MAX: i64 = 4 * HOUR;
/// The longest wait after the CA was not available.
const OUTAGE_WAIT_MAX: i64 = 5 * MINUTE;
/// The longest `Retry-After` that is kept.
const ASKED_WAIT_MAX: i64 = 7 * DAY;
/// After this many refusals, one attempt a day remains. Let's Encrypt pauses a name that keeps
/// failing more often.
const HOPELESS_AFTER: u32 = 100;
/// An order that fails at this age is given up, whatever the failure.
const ORDER_LIFE: i64 = HOUR;

/// A limit of Let's Encrypt, with room to spare: a `burst`, and then one event each `interval`. Its
/// whole state is the time until which the past events count.
#[derive(Clone, Copy)]
pub(super) struct Limit {
    burst: i64,
    interval: i64,
}

/// It allows 300 orders for new names in three hours.
pub(super) const NEW_HOSTS: Limit = Limit {
    burst: 250,
    interval: 37,
};
/// It allows an address ten accounts in three hours.
pub(super) const NEW_KEYS: Limit = Limit {
    burst: 3,
    interval: HOUR,
};
/// It allows five certificates for a name in a week. One is left for the operator.
const ISSUES: Limit = Limit {
    burst: 4,
    interval: 34 * HOUR,
};

impl Limit {
    pub(super) fn allows(self, counts_until: i64, now: i64) -> bool {
        self.next_at(counts_until, now) <= now
    }

    /// Returns the state after one more event.
    pub(super) fn count(self, counts_until: i64, now: i64) -> i64 {
        self.plausible(counts_until, now).max(now) + self.interval
    }

    fn next_at(self, counts_until: i64, now: i64) -> i64 {
        let next = self.plausible(counts_until, now) - (self.burst - 1) * self.interval;
        next.min(now + self.interval)
    }

    /// A time far ahead comes from an edge with a wrong clock, and must not stop the others.
    fn plausible(self, counts_until: i64, now: i64) -> i64 {
        let is_plausible = counts_until <= now + 4 * self.burst * self.interval;
        if is_plausible { counts_until } else { now }
    }

    /// The limit on certificates. That of a CA with short ones must allow their renewals.
    fn on_issues(row: &HostState) -> Limit {
        let lifetime = row
            .certificate
            .as_ref()
            .map(|it| it.not_after - it.not_before);
        let interval = lifetime.map_or(ISSUES.interval, |it| (it / 4).clamp(1, ISSUES.interval));
        Limit { interval, ..ISSUES }
    }
}

/// What a CA says about the renewal of a certificate (RFC 9773).
#[derive(Debug)]
pub(super) struct Advice {
    pub(super) window: Range<i64>,
    /// The seconds after which to ask again.
    pub(super) ask_after: i64,
}

/// Returns whether a host has no certificate, or one that is to be renewed.
pub(super) fn needs_certificate(row: &HostState, now: i64) -> bool {
    row.certificate
        .as_ref()
        .is_none_or(|it| now >= it.renew_at.min(it.not_after))
}

/// Returns whether the wait after the last attempt is over. No edge with a right clock sets one of
/// more than a week.
pub(super) fn has_waited(row: &HostState, now: i64) -> bool {
    now >= row.retry_at || row.retry_at > now + ASKED_WAIT_MAX + DAY
}

/// Returns whether a claim still holds. One that ends much later comes from a wrong clock.
pub(super) fn holds(claim: &Claim, now: i64) -> bool {
    (now + 1..now + 10 * MINUTE).contains(&claim.until)
}

/// Returns whether no edge has got or tried anything for a host lately. One whose route is only
/// removed for a while keeps its certificate.
pub(super) fn is_unused(row: &HostState, now: i64) -> bool {
    let not_after = row.certificate.as_ref().map_or(0, |it| it.not_after);
    let claimed_until = row.claim.as_ref().map_or(0, |it| it.until);
    not_after.max(row.retry_at).max(claimed_until) + DAY <= now
}

/// Counts the certificate of the order. That happens before the CA is asked to issue it, because the
/// response may never arrive.
pub(super) fn before_issue(row: &mut HostState, now: i64) {
    let limit = Limit::on_issues(row);
    if let Some(order) = row.order.as_mut().filter(|it| !it.is_finalized) {
        order.is_finalized = true;
        row.issues_count_until = limit.count(row.issues_count_until, now);
    }
}

/// Gives a host its new certificate.
pub(super) fn after_success(row: &mut HostState, mut certificate: IssuedCertificate, now: i64) {
    before_issue(row, now);
    let earlier_limit = Limit::on_issues(row);

    // A third of a short life would leave little time to mend a fault.
    let lifetime = certificate.not_after - certificate.not_before;
    let left = if lifetime < 10 * DAY {
        lifetime / 2
    } else {
        lifetime / 3
    };
    certificate.renew_at = certificate.not_after - left;
    row.certificate = Some(certificate);

    let limit = Limit::on_issues(row);
    if limit.interval < earlier_limit.interval / 2 {
        row.issues_count_until = limit.count(0, now);
    }

    // A wrong clock or wrong advice must not cause one order after the other. And the CA remembers
    // failed validations for an hour, while their count begins anew here.
    let pause = if row.refusals > 0 {
        HOUR.min(limit.interval)
    } else {
        0
    };
    row.retry_at = limit.next_at(row.issues_count_until, now).max(now + pause);
    row.order = None;
    row.failure = None;
    row.refusals = 0;
    row.outages = 0;
}

/// Notes a failed attempt. The certificate stays.
pub(super) fn after_failure(row: &mut HostState, failure: &Failure, now: i64) {
    let is_repeated = row
        .failure
        .as_ref()
        .is_some_and(|it| it.cause == failure.cause);
    let is_order_lost = give_up_order(row, failure, now);
    let is_refusal = match failure.kind {
        Kind::Unavailable | Kind::Fault => false,
        // The next attempt mends the account, unless the CA means something else.
        Kind::Key => is_repeated,
        Kind::Refusal | Kind::Invalid => true,
    };

    // Each lost order may be a failed validation, of which Let's Encrypt allows five in an hour.
    let wait = if is_refusal || is_order_lost {
        let wait = MINUTE.saturating_mul(3_i64.saturating_pow(row.refusals));
        row.refusals += 1;
        row.outages = 0;
        if row.refusals > HOPELESS_AFTER {
            DAY
        } else {
            wait.min(REFUSAL_WAIT_MAX)
        }
    } else {
        row.outages += 1;
        2_i64.saturating_pow(row.outages).min(OUTAGE_WAIT_MAX)
    };

    row.retry_at = now + wait.max(failure.retry_after.min(ASKED_WAIT_MAX));
    if is_order_lost {
        let next_issue = Limit::on_issues(row).next_at(row.issues_count_until, now);
        row.retry_at = row.retry_at.max(next_issue);
    }
    row.failure = Some(LastFailure {
        cause: failure.cause,
        detail: failure.detail.clone(),
    });
}

/// Removes the order if this failure is its last, and returns whether it is.
fn give_up_order(row: &mut HostState, failure: &Failure, now: i64) -> bool {
    let limit = Limit::on_issues(row);
    let Some(order) = &mut row.order else {
        return false;
    };
    if failure.kind != Kind::Unavailable && failure.cause != OrderFailure::RateLimited {
        order.errors += 1;
    }

    // A certificate that the CA may have issued is worth further requests.
    let patience = if order.is_finalized || failure.kind == Kind::Fault {
        3
    } else {
        1
    };
    let is_invalid = failure.kind == Kind::Invalid;
    let is_old = now.abs_diff(order.placed_at) >= ORDER_LIFE.unsigned_abs();
    if !is_invalid && !is_old && order.errors < patience {
        return false;
    }

    if is_invalid && order.is_finalized {
        row.issues_count_until -= limit.interval;
    }
    row.order = None;
    true
}

/// Moves the renewal into the window of the CA. `random` spreads the renewals over it.
pub(super) fn after_advice(row: &mut HostState, window: &Range<i64>, random: u32, now: i64) {
    // A renewal for which an operator has asked meanwhile stays due.
    let Some(certificate) = row.certificate.as_mut().filter(|it| it.renew_at > now) else {
        return;
    };
    if window.is_empty() {
        return;
    }

    // No advice may leave less than a tenth of the life for the renewal.
    let latest = certificate.not_after - (certificate.not_after - certificate.not_before) / 10;
    let window = window.start.min(latest - 1)..window.end.min(latest);
    certificate.is_advised = true;
    if !window.contains(&certificate.renew_at) {
        certificate.renew_at = window.start + i64::from(random) % (window.end - window.start);
        stored::end_pause_after_success(row);
    }
}

#[cfg(test)]
mod tests {
    use callboard_proto::api::acme::OpenOrder;

    use super::*;

    fn issued(lifetime: i64) -> HostState {
        let mut row = HostState {
            order: Some(OpenOrder::default()),
            ..HostState::default()
        };
        let certificate = IssuedCertificate {
            not_after: lifetime,
            ..IssuedCertificate::default()
        };
        after_success(&mut row, certificate, 0);
        row
    }

    #[test]
    fn the_wait_that_the_ca_asks_for_is_kept() {
        let mut row = issued(90 * DAY);
        let mut limited = Failure::of_response(429, "rateLimited", String::new());
        limited.retry_after = DAY;
        after_failure(&mut row, &limited, 60 * DAY);

        assert_eq!(row.retry_at, 61 * DAY);
        assert!(row.certificate.is_some());
    }

    #[test]
    fn a_short_certificate_is_renewed_at_half_its_life_and_a_long_one_at_two_thirds() {
        for (days, renewed_on) in [(6, 3), (45, 30), (90, 60)] {
            let row = issued(days * DAY);
            assert!(!needs_certificate(&row, renewed_on * DAY - 1));
            assert!(needs_certificate(&row, renewed_on * DAY));
        }
    }

    #[test]
    fn advice_moves_the_renewal_into_its_window_once_and_never_to_the_expiry() {
        let mut row = issued(90 * DAY);
        for (window, random, expected) in [
            (10 * DAY..12 * DAY, 5, 10 * DAY + 5),
            (10 * DAY..12 * DAY, 9, 10 * DAY + 5),
            (DAY..DAY, 0, 10 * DAY + 5),
            (95 * DAY..99 * DAY, 7, 81 * DAY - 1),
        ] {
            after_advice(&mut row, &window, random, DAY);
            assert_eq!(row.certificate.as_ref().unwrap().renew_at, expected);
        }
    }

    #[test]
    fn the_times_of_an_edge_with_a_wrong_clock_stop_no_other() {
        let later = 400 * DAY;
        let row = HostState {
            retry_at: later,
            ..HostState::default()
        };
        let holder = "other".to_owned();
        assert!(has_waited(&row, 0) && NEW_KEYS.allows(later, 0));
        assert!(!holds(
            &Claim {
                holder,
                until: later
            },
            0
        ));
    }
}
