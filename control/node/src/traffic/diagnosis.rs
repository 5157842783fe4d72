//! Follows the calls of each suffering service to the deepest one that explains it. Pure.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use callboard_proto::api::traffic::FailureCount;
use callboard_proto::ports;

use super::episode::{Episode, Moment};
use super::history::{History, Pair};
use super::rows::OUTSIDE;
use super::series::{PRESENT, Span, Step, Usual};
use super::symptom::{CallsOf, Finding, Symptom, USUAL_CALLS, examine, is_slower};

/// A dependency explains a service if it has harmed this many calls for each harmed call to it.
const EXPLAINED: f32 = 0.25;
/// Reports about the same moment may be this many steps apart.
const SKEW: Step = 2;

/// The history as far as a reader may see it.
pub(super) struct Diagnosis<'a> {
    history: &'a History,
    is_readable: &'a dyn Fn(&str, &str) -> bool,
    pub(super) now: Moment,
    /// By service, whether readable or not.
    callers: BTreeMap<&'a str, Vec<CallsOf<'a>>>,
    pub(super) cases: BTreeMap<&'a str, Case<'a>>,
}

/// A service that suffers.
pub(super) struct Case<'a> {
    pub(super) finding: Finding<'a>,
    /// The dependency that explains it.
    next: Option<&'a str>,
    /// Whether that dependency is only suspected.
    is_guess: bool,
}

/// The way from a service to its cause.
pub(super) struct Chain<'a> {
    pub(super) root: &'a str,
    pub(super) length: usize,
    pub(super) is_guess: bool,
}

impl<'a> Diagnosis<'a> {
    /// `edges` are the names of the edges. `is_readable` takes a caller and a service.
    pub(super) fn new(
        history: &'a History,
        edges: &HashSet<&str>,
        is_readable: &'a dyn Fn(&str, &str) -> bool,
        now: Moment,
    ) -> Self {
        let mut callers = BTreeMap::<_, Vec<_>>::new();
        for ((caller, service), pair) in &history.pairs {
            let is_public = caller == OUTSIDE || edges.contains(caller.as_str());
            callers.entry(service.as_str()).or_default().push(CallsOf {
                caller,
                is_public,
                pair,
            });
        }
        Diagnosis {
            history,
            is_readable,
            now,
            callers,
            cases: BTreeMap::new(),
        }
    }

    pub(super) fn callers_of(&self, service: &str) -> Vec<CallsOf<'a>> {
        let callers = self.callers.get(service).into_iter().flatten();
        callers
            .filter(|calls| (self.is_readable)(calls.caller, service))
            .copied()
            .collect()
    }

    /// Examines a service and, if it suffers, what it calls.
    pub(super) fn examine(&mut self, mut service: &'a str) {
        let Some(mut finding) = examine(&self.callers_of(service), self.now) else {
            return;
        };

        // Services may call each other, and a circle has no deepest one.
        let mut passed = BTreeSet::new();
        while !self.cases.contains_key(service) {
            passed.insert(service);
            let suspect = self.suspect(service, &finding, &passed);
            let case = Case {
                finding,
                next: suspect.as_ref().map(|it| it.service),
                is_guess: suspect.as_ref().is_some_and(|it| it.is_guess),
            };
            self.cases.insert(service, case);

            let Some(suspect) = suspect else { return };
            service = suspect.service;
            finding = examine(&self.callers_of(service), self.now).unwrap_or(suspect.finding);
        }
    }

    pub(super) fn chain(&self, service: &'a str) -> Chain<'a> {
        let mut chain = Chain {
            root: service,
            length: 0,
            is_guess: false,
        };
        while let Some(case) = self.cases.get(chain.root)
            && let Some(next) = case.next
        {
            chain.root = next;
            chain.length += 1;
            chain.is_guess |= case.is_guess;
        }
        chain
    }

    /// The steps that the figures of a service add up: those of its problem, or else the last ones.
    pub(super) fn span(&self, service: &str) -> Span {
        let callers = self.callers.get(service).into_iter().flatten();
        let last = callers
            .map(|calls| calls.pair.total.last())
            .max()
            .unwrap_or(0);
        match self.cases.get(service) {
            Some(case) if last <= case.finding.episode.last + 1 => {
                *case.finding.span.start()..=last
            }
            Some(case) => {
                (case.finding.episode.last + 1).max(last.saturating_sub(PRESENT - 1))..=last
            }
            None => last.saturating_sub(PRESENT - 1)..=last,
        }
    }

    /// Finds the dependency that best explains a finding.
    fn suspect(
        &self,
        service: &str,
        finding: &Finding<'_>,
        passed: &BTreeSet<&str>,
    ) -> Option<Suspect<'a>> {
        if self.is_refused_before_it(service, finding) {
            return None;
        }

        let name = ports::split(service).0;
        let pairs = self
            .history
            .pairs
            .range((name.to_string(), String::new())..);
        let suspects = pairs
            .take_while(|((caller, _), _)| *caller == *name)
            .filter(|((caller, called), _)| {
                !passed.contains(called.as_str()) && (self.is_readable)(caller, called)
            })
            .filter_map(|((caller, called), pair)| Suspect::of(caller, called, pair, finding));
        suspects.max_by_key(|it| (!it.is_guess, it.finding.harmed() as u64))
    }

    /// Whether most failed calls were stopped by a rule, and so never depended on anything.
    fn is_refused_before_it(&self, service: &str, finding: &Finding<'_>) -> bool {
        const BY_RULES: [&str; 4] = [
            FailureCount::DENIED,
            FailureCount::PLAINTEXT,
            FailureCount::RATE_LIMITED,
            FailureCount::TOKEN_LACKS,
        ];

        let steps = self
            .callers_of(service)
            .into_iter()
            .flat_map(|calls| &calls.pair.failures);
        let rows = steps
            .filter(|(step, _)| finding.span.contains(step))
            .flat_map(|(_, rows)| rows);
        let refused = rows.filter(|row| BY_RULES.iter().any(|it| row.cause.starts_with(it)));
        refused.map(|row| row.calls as f32).sum::<f32>() > finding.harmed() / 2.0
    }
}

/// A dependency whose calls were bad at the same time.
struct Suspect<'a> {
    service: &'a str,
    finding: Finding<'a>,
    is_guess: bool,
}

impl<'a> Suspect<'a> {
    /// `effect` is what `caller` suffers from.
    fn of(
        caller: &'a str,
        service: &'a str,
        pair: &Pair,
        effect: &Finding<'_>,
    ) -> Option<Suspect<'a>> {
        let span = *effect.span.start()..=effect.span.end() + SKEW;
        let present = pair.total.sum(&span);
        let usual = pair.total.before(effect.episode.since.saturating_sub(1));
        let explains = |harmed: f32| harmed > 0.0 && harmed >= EXPLAINED * effect.harmed();
        let is_new =
            |now: f32, before: f32| now / present.calls > 2.0 * before / usual.calls.max(1.0);

        // A raw connection shows no requests. One that waits may also wait for work, as at a queue.
        let is_raw = pair.routes.is_empty();
        let has_fallen_silent =
            present.silences > 0.0 && usual.timed >= USUAL_CALLS.max(10.0 * usual.silences);

        let (symptom, is_guess) = if explains(present.lost()) {
            (Symptom::Failing, !is_new(present.lost(), usual.lost()))
        } else if explains(present.hanging) || has_fallen_silent {
            (Symptom::Hanging, is_raw)
        } else if explains(present.timed) && is_slower(&present, &usual) {
            (Symptom::Slow, is_raw || effect.symptom != Symptom::Slow)
        } else if explains(present.rejected) && is_new(present.rejected, usual.rejected) {
            (Symptom::Rejected, present.good() > 0.0)
        } else if is_raw && present.lost() > present.good() {
            // A pool tries one connection for many requests.
            (Symptom::Failing, true)
        } else {
            return None;
        };

        let episode = Episode {
            usual: Usual {
                tally: usual,
                steps: 0.0,
            },
            ..effect.episode
        };
        let finding = Finding {
            symptom,
            is_critical: effect.is_critical,
            caller: Some(caller),
            route: None,
            episode,
            span,
            present,
        };
        Some(Suspect {
            service,
            finding,
            is_guess,
        })
    }
}
