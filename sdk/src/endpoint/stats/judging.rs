//! Decides which weight an endpoint has, and when it is ejected, gets a trial request and comes
//! back.
//!
//! An ejection is hard (a connection was refused) or soft (its weight would be too low to notice a
//! recovery). Soft ejections are limited to a share of the service, see `ejection`. The rules are
//! described for users in `docs/balance.md`.
//!
//! ```text
//!         eject            time is over, claim
//! in use ───────▶ ejected ────────────────────▶ on trial ──▶ in use: the trial was good, or the
//!                    ▲                              │                peers fail too
//!                    └──── the trial failed ────────┘
//! ```

use std::sync::atomic::Ordering::Relaxed;

use callboard_proto::api::traffic::EjectionCause;

use super::{CallLabel, EndpointStats};
use crate::endpoint::clock::millis;
use crate::endpoint::failure::{Class, Failure};
use crate::endpoint::load::EjectionMark;
use crate::endpoint::recent_calls::{OutlierCandidate, PeerComparison};
use crate::endpoint::weight::Weight;

/// The weight of an endpoint on which the registry has a verdict.
const SUSPECT_WEIGHT: f32 = 1.0 / 32.0;
/// Under a hash policy, endpoints get different keys and so give different statuses. A status that
/// may be the right response then counts only after this many in a row.
const KEYED_IN_ROW: u32 = 12;

// The flags of an ejection, by its cause.
const CONNECT_REFUSED: u64 = 0;
const FAILURES_IN_ROW: u64 = EjectionMark::SOFT;
const WORSE_THAN_PEERS: u64 = EjectionMark::SOFT | EjectionMark::OUTLIER;
/// The flags that tell the cause.
const CAUSE_MASK: u64 = EjectionMark::SOFT | EjectionMark::OUTLIER;

/// A call that was not a success, with what the endpoint's history says about it.
#[derive(Clone, Copy)]
struct BadCall {
    class: Class,
    /// A bit for each of the endpoint's recent calls, set if it had this class. Bit 0 is this call.
    calls_of_class: u64,
    has_hash_key: bool,
    is_unanswered: bool,
    /// The endpoint's failures in a row, with this one; 0 if this call is not counted among them.
    consecutive_failures: u32,
}

impl EndpointStats {
    /// Claims the one trial request to an endpoint whose ejection time is over. True when the
    /// caller may call: the endpoint is not ejected, or this call is the trial.
    pub(crate) fn claim(&self) -> bool {
        let seen = self.load().mark();
        if seen == EjectionMark::NONE {
            return true;
        }

        // Once per trial, so the exact time is affordable; the coarse clock may have stood still.
        let now_ms = self.clock().exact();
        if seen.until_ms() > now_ms {
            return false;
        }

        // To all other calls, an endpoint on trial looks ejected.
        let trial = EjectionMark::new(
            now_ms + self.shared().rule().trial(),
            seen.flags(CAUSE_MASK) | EjectionMark::TRIAL,
        );
        self.shared().replace_mark(self.load(), seen, trial)
    }

    /// Returns the share of its calls that the endpoint keeps while it is not ejected.
    pub(crate) fn weight(&self, now_ms: u64) -> f32 {
        // The registry's verdict must not keep an ejected endpoint from its trial request.
        let is_suspect = self.is_suspect() && self.load().mark() == EjectionMark::NONE;
        let weight_max = if is_suspect { SUSPECT_WEIGHT } else { 1.0 };
        self.outlier.weight.at(now_ms).min(weight_max)
    }

    /// Reports whether the endpoint gets hardly any calls.
    pub(crate) fn is_avoided(&self, now_ms: u64) -> bool {
        self.is_ejected(now_ms) || self.weight(now_ms) < Weight::USABLE
    }

    /// Reports whether its ejection or lowered weight is for failures that overload does not
    /// explain: it ended calls badly while its peers served theirs.
    pub(crate) fn fails_quickly(&self) -> bool {
        self.outlier.fails_quickly.load(Relaxed)
    }

    /// Reports whether the registry suspects the endpoint, and the last call did not refute that.
    fn is_suspect(&self) -> bool {
        self.outlier.is_suspect.load(Relaxed) && !self.outlier.is_cleared.load(Relaxed)
    }

    /// Follows the registry's verdict, unless outlier detection is off.
    pub(crate) fn set_suspect(&self, is_suspect: bool) {
        let is_suspect = is_suspect && self.shared().rule().compares();
        let was_suspect = self.outlier.is_suspect.swap(is_suspect, Relaxed);
        if is_suspect == was_suspect {
            return;
        }

        if is_suspect {
            self.shared().suspects.fetch_add(1, Relaxed);
        } else {
            self.shared().suspects.fetch_sub(1, Relaxed);
        }
        self.outlier.is_cleared.store(false, Relaxed);
    }

    /// Runs outlier detection after a call that was not a success, and lowers the endpoint's weight
    /// or ejects it if it is at fault.
    ///
    /// `failure` says what happened, such as status 404 or a timeout, and `class` is its group.
    /// [`Class::Failed`] has what is wrong for any request: 5xx, timeouts and broken connections.
    /// The other classes, such as that of 404, may be the right response. `label` has the call's
    /// key for consistent hashing and its client, if it has them.
    ///
    /// The first of these that applies decides:
    ///
    /// 1. The connection was refused: the endpoint is ejected.
    /// 2. The same hash key or client has failed before while others succeed: that one is at fault.
    /// 3. The call timed out or was cancelled while the whole service is overloaded, or has met the
    ///    queue of a popular key: it counts as a failure, but the endpoint is not penalized.
    /// 4. Otherwise the endpoint is compared with the others of its service.
    ///
    /// Returns whether the call counts as a failure of the endpoint in its statistics.
    pub(super) fn judge(&self, failure: Failure, class: Class, label: &CallLabel) -> bool {
        let service = self.shared();
        let mark_before = self.load().mark();

        if matches!(
            failure,
            Failure::Connect | Failure::CertificateTime | Failure::CertificateUntrusted
        ) {
            self.count_consecutive_failure();
            self.eject(CONNECT_REFUSED);
            return true;
        }

        let Some(call) = self.record_unless_request_at_fault(failure, class, label) else {
            return class == Class::Failed;
        };

        // The service counts as overloaded for a while after an endpoint that is not ejected leaves
        // a call unanswered while the last calls to every endpoint have failed. It then needs all
        // of its endpoints, so none is penalized for an unanswered call.
        let now_ms = self.clock().exact();
        if call.is_unanswered {
            self.outlier.fails_quickly.store(false, Relaxed);
            if mark_before == EjectionMark::NONE {
                service.note_unanswered(now_ms);
            }
            if service.is_overloaded() {
                return true;
            }
        }

        // An ejection would move a popular key, and so overload the next endpoint. Limits move only
        // the calls that are too many.
        let has_met_queue = label.is_shed
            || (call.is_unanswered && self.backlog.explains_wait(label.record.took_us));
        if call.has_hash_key && has_met_queue && service.is_popular(self.key.0) {
            return true;
        }

        // A proxy for TCP sees a stall as connections without data.
        if class == Class::Silent {
            service.recent().detect_stall(class);
        }

        self.judge_beside_peers(call, mark_before, now_ms)
    }

    /// Adds a bad call to the histories and counters of the endpoint and its service. Returns
    /// `None`, and leaves the call out of them, if its hash key or its client is at fault.
    fn record_unless_request_at_fault(
        &self,
        failure: Failure,
        class: Class,
        label: &CallLabel,
    ) -> Option<BadCall> {
        let calls_of_class = self.add_to_history(class, label)?;
        let key_hash = label.key;

        // A change of this count tells failover that it has to look at its targets again.
        self.shared().bad_calls.fetch_add(1, Relaxed);
        // This count goes to the registry, which compares endpoints. It leaves out calls with a
        // hash key, because each endpoint gets different keys.
        if key_hash.is_none() {
            self.counts.bad.fetch_add(1, Relaxed);
        }

        let consecutive_failures = if class == Class::Failed && failure != Failure::Cancelled {
            self.count_consecutive_failure()
        } else {
            0
        };
        Some(BadCall {
            class,
            calls_of_class,
            has_hash_key: key_hash.is_some(),
            is_unanswered: failure.is_unanswered(),
            consecutive_failures,
        })
    }

    /// Compares this endpoint with the others of its service (its peers) after a bad call, and acts
    /// on the result. `mark` is its ejection state before the call. It is *on trial* during the one
    /// call that tests it after its ejection time.
    ///
    /// The first of these that applies decides:
    ///
    /// 1. It has this class clearly more often than its peers, its hash keys do not explain that,
    ///    and the settings enable the comparison: it is penalized as an outlier.
    /// 2. The response may be right, such as a 404: it is treated like a success.
    /// 3. Its peers fail too: it is not penalized, and even a failed trial ends its ejection.
    /// 4. It was on trial, or has `failures_max` failures in a row: it is penalized for those.
    ///
    /// Returns whether the call counts as a failure. It does, except in case 2 for an endpoint that
    /// the registry does not suspect.
    fn judge_beside_peers(&self, call: BadCall, mark: EjectionMark, now_ms: u64) -> bool {
        let service = self.shared();
        let is_certain_failure = call.class == Class::Failed;

        let comparison = service.compare_with_peers(OutlierCandidate {
            key: self.key.0,
            class: call.class,
            bad_calls: call.calls_of_class,
            has_lowered_weight: self.outlier.weight.is_lowered(now_ms),
        });

        // Under a hash policy each endpoint gets different keys, so one may rightly respond with
        // more 404s than its peers. Such a status is held against it only after a long run.
        let run_length = call.calls_of_class.trailing_ones();
        let may_be_due_to_keys =
            !is_certain_failure && call.has_hash_key && run_length < KEYED_IN_ROW;
        if let PeerComparison::Outlier { weight } = comparison
            && service.rule().compares()
            && !may_be_due_to_keys
        {
            self.penalize(call, WORSE_THAN_PEERS, weight, mark, now_ms);
            return true;
        }

        if !is_certain_failure {
            self.note_success();
            // The registry finds outliers in the reports of all callers, so it may know better.
            return self.is_suspect();
        }

        let is_trial = mark.has(EjectionMark::TRIAL);
        if comparison == PeerComparison::PeersFailToo {
            // Avoiding the endpoint would gain nothing.
            if is_trial {
                self.restore(mark);
            }
        } else if is_trial || call.consecutive_failures >= service.rule().failures_max {
            let no_weight = 0.0;
            self.penalize(call, FAILURES_IN_ROW, no_weight, mark, now_ms);
        }
        true
    }

    /// Takes calls away from the endpoint. Tries to eject it if it was on trial or `weight` is
    /// below [`Weight::USABLE`]; an endpoint that stays in use gets `weight` instead. `mark` is the
    /// one that it had when the bad call ended.
    fn penalize(&self, call: BadCall, cause: u64, weight: f32, mark: EjectionMark, now_ms: u64) {
        self.outlier
            .fails_quickly
            .store(!call.is_unanswered, Relaxed);

        if mark.has(EjectionMark::TRIAL) || weight < Weight::USABLE {
            self.eject(cause);
        }

        // The limit on soft ejections may have prevented the ejection. Then the weight applies,
        // however low it is.
        let shared = self.shared();
        let is_in_use = self.load().mark() == EjectionMark::NONE;
        if is_in_use && shared.rule().share_max > 0 {
            self.outlier.weight.lower(weight, now_ms);
            let all_recovered_at_ms = shared.lowest.lower(weight, now_ms);
            self.clock().keep_until(all_recovered_at_ms);
        }
    }

    /// Counts a failure or a timeout, and returns how many there were in a row.
    fn count_consecutive_failure(&self) -> u32 {
        let before = self
            .counts
            .failures_in_row
            .try_update(Relaxed, Relaxed, |count| Some(count.saturating_add(1)))
            .unwrap_or(u16::MAX);
        u32::from(before) + 1
    }

    /// Ends an ejection for refused connections, because a response has begun.
    pub(super) fn note_reachable(&self) {
        let seen = self.load().mark();
        if seen.has(EjectionMark::TRIAL) && !seen.has(EjectionMark::SOFT) {
            self.restore(seen);
        }
    }

    /// Ends the failures in a row and the ejection, after a success.
    pub(super) fn note_success(&self) {
        self.counts.failures_in_row.store(0, Relaxed);

        let seen = self.load().mark();
        if seen == EjectionMark::NONE {
            return;
        }
        // The success of a call that began before the ejection says little about an outlier.
        let needs_trial = seen.has(EjectionMark::OUTLIER) && !seen.has(EjectionMark::TRIAL);
        if !needs_trial {
            self.restore(seen);
        }
    }

    /// Ends the ejection that was read as `seen`.
    fn restore(&self, seen: EjectionMark) {
        let is_restored = self
            .shared()
            .replace_mark(self.load(), seen, EjectionMark::NONE);
        if !is_restored {
            return;
        }

        let now_ms = self.clock().exact();
        self.outlier.restored_at_ms.store(now_ms, Relaxed);
        // An outlier's count falls only with time; see `next_ejection_level`.
        if !seen.has(EjectionMark::OUTLIER) {
            self.outlier.ejections_in_row.store(0, Relaxed);
        }
    }

    /// Returns why it is avoided. An ejection lasts until a call succeeds again, or its trial is long
    /// overdue.
    pub(crate) fn ejection_cause(&self) -> Option<EjectionCause> {
        /// An endpoint that waits this long for its trial gets no calls for another reason, such as
        /// a rule.
        const TRIAL_OVERDUE_MS: u64 = 10_000;

        let now_ms = self.clock().coarse();
        let mark = Some(self.load().mark())
            .filter(|mark| now_ms < mark.until_ms().saturating_add(TRIAL_OVERDUE_MS))
            .unwrap_or(EjectionMark::NONE);
        match mark {
            EjectionMark::NONE if self.is_suspect() => Some(EjectionCause::Peers),
            EjectionMark::NONE => self.is_avoided(now_ms).then_some(EjectionCause::Outlier),
            mark if mark.has(EjectionMark::OUTLIER) => Some(EjectionCause::Outlier),
            mark if mark.has(EjectionMark::SOFT) => Some(EjectionCause::Failures),
            _ => Some(EjectionCause::Connect),
        }
    }

    /// Takes the endpoint out of load balancing for a time that grows with each ejection in a row.
    /// Afterwards one trial call decides whether it returns.
    ///
    /// `cause` is `CONNECT_REFUSED` for a *hard* ejection, or `FAILURES_IN_ROW` or
    /// `WORSE_THAN_PEERS` for a *soft* one. A softly ejected endpoint is still reachable, so picks
    /// may use it in panic mode or under overload. Only a share of a service may be softly ejected;
    /// at that limit a further soft ejection does nothing.
    ///
    /// The whole ejection state is one atomic word, the *mark*: an end time, the cause, and whether
    /// the endpoint is on trial. It stays set after the end time, until the endpoint is restored.
    fn eject(&self, cause: u64) {
        let load = self.load();
        let shared = self.shared();
        let now_ms = self.clock().exact();
        let seen = load.mark();

        // Calls that were in flight at the ejection often fail too. They belong to the same
        // incident, so they do not lengthen it. But a refused connection turns a soft ejection into
        // a hard one.
        let is_already_ejected = !seen.has(EjectionMark::TRIAL) && seen.until_ms() > now_ms;
        if is_already_ejected {
            if cause == CONNECT_REFUSED {
                let hard = EjectionMark::new(seen.until_ms(), CONNECT_REFUSED);
                shared.replace_mark(load, seen, hard);
            }
            return;
        }

        let cause = prevailing_cause(cause, seen);
        let ejections_in_row = self.next_ejection_level(seen, now_ms);
        let jitter = fastrand::u32(..);
        let rule = shared.rule();
        let pause_ms = if cause == WORSE_THAN_PEERS {
            rule.outlier_pause_ms(ejections_in_row.into(), jitter)
        } else {
            rule.pause(ejections_in_row.into(), jitter)
        };

        let ejected = EjectionMark::new(now_ms + pause_ms, cause);
        // This is a compare-and-swap. It fails if another thread was first, or at the limit of soft
        // ejections.
        if shared.replace_mark(load, seen, ejected) {
            self.outlier
                .ejections_in_row
                .store(ejections_in_row, Relaxed);
            // The ejection takes the place of the lowered weight.
            self.outlier.weight.restore();
            shared.ejections.fetch_add(1, Relaxed);
        }
    }

    /// Returns the number of ejections in a row, including the one that begins. Each interval that
    /// the endpoint has been in use since its last ejection cancels an earlier one.
    fn next_ejection_level(&self, seen: EjectionMark, now_ms: u64) -> u16 {
        let calm_intervals = match &self.shared().rule().outliers {
            Some(outliers) if seen == EjectionMark::NONE => {
                let in_use_ms = now_ms.saturating_sub(self.outlier.restored_at_ms.load(Relaxed));
                in_use_ms / millis(outliers.interval).max(1)
            }
            _ => 0,
        };

        let earlier = self.outlier.ejections_in_row.load(Relaxed);
        earlier
            .saturating_sub(calm_intervals.try_into().unwrap_or(u16::MAX))
            .saturating_add(1)
    }
}

/// Returns the cause to record for a new ejection of an endpoint whose mark is `earlier`. If that
/// still holds an ejection, as after a failed trial, the stronger cause prevails:
/// `CONNECT_REFUSED`, then `WORSE_THAN_PEERS`, then `FAILURES_IN_ROW`.
fn prevailing_cause(cause: u64, earlier: EjectionMark) -> u64 {
    let was_hard = earlier != EjectionMark::NONE && !earlier.has(EjectionMark::SOFT);
    if cause == CONNECT_REFUSED || was_hard {
        CONNECT_REFUSED
    } else {
        // The flags of `WORSE_THAN_PEERS` include those of `FAILURES_IN_ROW`.
        cause | earlier.flags(CAUSE_MASK)
    }
}

impl Drop for EndpointStats {
    fn drop(&mut self) {
        // An endpoint that left while it was avoided must not keep picks of the others on the slow
        // path.
        self.set_suspect(false);
        if self.load().mark() != EjectionMark::NONE {
            self.restore(self.load().mark());
        }
    }
}
