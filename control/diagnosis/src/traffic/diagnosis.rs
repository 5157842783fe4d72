//! Follows the calls of each suffering service to the deepest one that explains it. Pure.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use callboard_proto::api::traffic::FailureCount;
use callboard_proto::ports;

use super::episode::{Episode, Moment};
use super::history::{History, Pair};
use super::rows::OUTSIDE;
use super::series::{PRESENT, Span, Step, Usual};
use super::symptom::{CallsOf, Finding, Symptom, examine, is_slower};
use super::tally::USUAL_CALLS;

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

        let suspects = self
            .dependencies(service)
            .filter(|(_, called, _)| !passed.contains(called))
            .filter_map(|(caller, called, pair)| Suspect::of(caller, called, pair, finding));
        suspects.max_by_key(|it| (!it.is_guess, it.finding.harmed() as u64))
    }

    /// The cause to which the failed calls of a service lead, although they are too few for a case.
    pub(super) fn cause_of_few(&self, service: &str) -> Option<&'a str> {
        let recent = self.now.step.saturating_sub(SKEW)..=self.now.step;
        let mut passed = BTreeSet::from([service]);
        let mut caller = service;
        loop {
            let (_, called, _) = self.dependencies(caller).find(|(_, called, pair)| {
                !passed.contains(called) && pair.total.sum(&recent).lost() > 0.0
            })?;
            if self.cases.contains_key(called) {
                return Some(self.chain(called).root);
            }
            passed.insert(called);
            caller = called;
        }
    }

    /// The readable calls that a service makes, each with its caller and the called service.
    fn dependencies(&self, service: &str) -> impl Iterator<Item = (&'a str, &'a str, &'a Pair)> {
        let name = ports::split(service).0.to_string();
        let pairs = self.history.pairs.range((name.clone(), String::new())..);
        pairs
            .map(|((caller, called), pair)| (caller.as_str(), called.as_str(), &**pair))
            .take_while(move |(caller, ..)| *caller == name)
            .filter(|(caller, called, _)| (self.is_readable)(caller, called))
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
        let (first, last) = effect.span.clone().into_inner();
        let within = |first: Step, share: f32| {
            Suspect::within(caller, service, pair, effect, first..=last + SKEW, share)
        };

        // The summaries of the newest step may be yet to come. At the beginning of a problem, the
        // step before it has only a few of the bad calls.
        let is_beginning = last <= effect.episode.since + 1;
        let share = if is_beginning {
            EXPLAINED / 10.0
        } else {
            EXPLAINED
        };
        within(first, EXPLAINED).or_else(|| within(first.saturating_sub(1), share))
    }

    /// The calls of `span` must account for `share` of the effect.
    fn within(
        caller: &'a str,
        service: &'a str,
        pair: &Pair,
        effect: &Finding<'_>,
        span: Span,
        share: f32,
    ) -> Option<Suspect<'a>> {
        let present = pair.total.sum(&span);
        let usual = pair.total.before(effect.episode.since.saturating_sub(1));
        let explains = |harmed: f32| harmed > 0.0 && harmed >= share * effect.harmed();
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
