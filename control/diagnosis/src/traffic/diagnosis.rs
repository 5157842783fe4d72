//! Follows the calls of each suffering service to the deepest one that explains it. Pure.

use std::collections::{BTreeMap, BTreeSet};

use callboard_proto::api::traffic::FailureCount;
use callboard_proto::good_calls::BOUND_MS;
use callboard_proto::ports;

use super::episode::Moment;
use super::history::History;
use super::pair::Pair;
use super::series::{PRESENT, Span, Step};
use super::symptom::{CallsOf, Finding, Symptom, examine, is_mostly};
use super::tally::Tally;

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
    /// `is_readable` takes a caller and a service.
    pub(super) fn new(
        history: &'a History,
        is_readable: &'a dyn Fn(&str, &str) -> bool,
        now: Moment,
    ) -> Self {
        let mut callers = BTreeMap::<_, Vec<_>>::new();
        for ((caller, service), pair) in &history.pairs {
            let calls = CallsOf { caller, pair };
            callers.entry(service.as_str()).or_default().push(calls);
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
    pub(super) fn examine(&mut self, service: &'a str) {
        if !self.cases.contains_key(service)
            && let Some(finding) = examine(&self.callers_of(service), self.now)
        {
            self.follow(service, finding, Vec::new());
        }
    }

    /// Makes a case of a service, and of each dependency that explains the one before. None of the
    /// `cleared` services can be such a dependency.
    fn follow(
        &mut self,
        mut service: &'a str,
        mut finding: Finding<'a>,
        mut cleared: Vec<&'a str>,
    ) {
        let mut path = Vec::new();
        loop {
            path.push(service);
            let suspect = self.suspect(service, &finding, &cleared);
            let case = Case {
                finding,
                next: suspect.as_ref().map(|it| it.service),
                is_guess: suspect.as_ref().is_some_and(|it| it.is_guess),
            };
            self.cases.insert(service, case);

            let Some(suspect) = suspect else { return };
            service = suspect.service;
            if self.cases.contains_key(service) {
                break;
            }
            finding = examine(&self.callers_of(service), self.now).unwrap_or(suspect.finding);
        }

        // Services may call each other. The deepest in a circle is the one that adds bad calls,
        // while the others pass them on.
        let circle = path.iter().skip_while(|it| **it != service);
        let added = |service: &str| self.added_harm(service);
        let origin = circle.max_by(|one, other| added(one).total_cmp(&added(other)));
        if let Some(&origin) = origin
            && let Some(case) = self.cases.remove(origin)
        {
            cleared.extend(self.cases.keys().filter(|it| self.chain(it).root == origin));
            self.follow(origin, case.finding, cleared);
        }
    }

    /// The bad calls to a service in a step, less those that it has made itself.
    fn added_harm(&self, service: &str) -> f32 {
        let span = &self.cases[service].finding.span;
        let bad = |pair: &Pair| {
            let calls = pair.total.sum(span);
            let bad = calls.lost() - calls.expected + calls.unproven + pair.newly_turned_away(span);

            // Callers report at different moments, so only some have the present step yet.
            let reported = pair.total.last().max(self.now.step.saturating_sub(1));
            let steps = span.clone().filter(|step| *step <= reported).count();
            bad / steps.max(1) as f32
        };

        let given: f32 = self.callers_of(service).iter().map(|it| bad(it.pair)).sum();
        let got: f32 = self.dependencies(service).map(|(.., pair)| bad(pair)).sum();
        given - got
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

    /// The steps that all figures of a service add up: the present ones, but only those since its
    /// problem began or ended.
    pub(super) fn span(&self, service: &str) -> Span {
        let callers = self.callers.get(service).into_iter().flatten();
        let reported = callers.map(|calls| calls.pair.total.last()).max();

        // The patience is two intervals, if those are longer than usual.
        let steps = PRESENT.max(self.now.patience / 2);
        let present = (self.now.step + 1).saturating_sub(steps);
        let first = match self.cases.get(service).map(|case| &case.finding) {
            Some(finding) if reported <= Some(finding.episode.last + 1) => *finding.span.start(),
            Some(finding) => present.max(finding.episode.last + 1),
            None => present,
        };
        first..=self.now.step
    }

    /// Finds the dependency that best explains a finding.
    fn suspect(
        &self,
        service: &str,
        finding: &Finding<'_>,
        cleared: &[&str],
    ) -> Option<Suspect<'a>> {
        // A call that a rule has stopped never depended on anything.
        const BY_RULES: [&str; 4] = [
            FailureCount::DENIED,
            FailureCount::PLAINTEXT,
            FailureCount::RATE_LIMITED,
            FailureCount::TOKEN_LACKS,
        ];
        if is_mostly(&self.callers_of(service), finding, &BY_RULES) {
            return None;
        }

        let suspects = self
            .dependencies(service)
            .filter(|(_, called, _)| *called != service && !cleared.contains(called))
            .filter_map(|(caller, called, pair)| Suspect::of(caller, called, pair, finding));
        suspects.max_by_key(|it| (!it.is_guess, it.finding.harmed as u64))
    }

    /// The cause to which the failed calls of a service lead, although they are too few for a case.
    pub(super) fn cause_of_few(&self, service: &str) -> Option<&'a str> {
        let recent = self.now.step.saturating_sub(SKEW)..=self.now.step;
        let mut passed = BTreeSet::from([service]);
        let mut caller = service;
        loop {
            let (_, called, _) = self.dependencies(caller).find(|(_, called, pair)| {
                !passed.contains(called) && pair.total.sum(&recent).broken > 0.0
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
        let before = pair.total.before(effect.episode.since.saturating_sub(1));
        let explains = |harmed: f32| harmed > 0.0 && harmed >= share * effect.harmed;

        // A caller that asks for a route which has never worked is itself at fault.
        let has_worked = pair.has_worked();
        let failed = |calls: &Tally| calls.broken + if has_worked { 0.0 } else { calls.unproven };
        let rate = |calls: &Tally| failed(calls) / calls.calls.max(1.0);
        let late = present.late - present.expected;
        let turned_away = pair.newly_turned_away(&span);
        let is_raw = !pair.has_requests;

        let (symptom, harmed, is_guess) = if explains(failed(&present)) {
            let is_forbidden = present.failed < failed(&present) / 2.0;
            let symptom = if is_forbidden {
                Symptom::Rejected
            } else {
                Symptom::Failing
            };
            let is_old = rate(&present) <= 2.0 * rate(&before);
            (symptom, failed(&present), is_old)
        } else if explains(present.hanging) || present.silences > 0.0 {
            (Symptom::Hanging, present.hanging, is_raw)
        } else if explains(late) {
            (Symptom::Slow, late, effect.symptom == Symptom::Rejected)
        } else if explains(present.timed) && explains_delay(&present, &effect.present) {
            let is_guess = is_raw || effect.symptom != Symptom::Slow;
            (Symptom::Slow, present.timed, is_guess)
        } else if explains(turned_away) {
            (Symptom::Rejected, turned_away, present.served > 0.0)
        } else if is_raw && failed(&present) > present.calls / 2.0 {
            // A pool tries one connection for many requests.
            (Symptom::Failing, failed(&present), true)
        } else {
            return None;
        };

        let finding = Finding {
            symptom,
            is_critical: effect.is_critical,
            caller: Some(caller),
            route: None,
            also: Vec::new(),
            is_retried: false,
            episode: effect.episode,
            span,
            present,
            harmed,
        };
        Some(Suspect {
            service,
            finding,
            is_guess,
        })
    }
}

/// Whether the calls to a dependency take twice their usual time, and have added enough waiting to
/// explain that of its caller. Many calls can do so although none is late.
fn explains_delay(dependency: &Tally, effect: &Tally) -> bool {
    let added_ms = |calls: &Tally| {
        let (present_ms, usual_ms) = calls.typical_ms();
        calls.timed * (present_ms - usual_ms)
    };
    let (present_ms, usual_ms) = dependency.typical_ms();
    let needed_ms = added_ms(effect).max(BOUND_MS as f32 * effect.lost());
    present_ms >= 2.0 * usual_ms && added_ms(dependency) >= EXPLAINED * needed_ms
}
