//! Puts a diagnosis into the problems of a report: its words, its causes, and its order. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::causes::added_up;
use super::diagnosis::Diagnosis;
use super::flood;
use super::problem::{CallProblem, ChangeKind, PrecedingChange, Trouble, failures, listed};
use super::rows::shown_name;
use super::series::{STEP_S, Step};
use super::symptom::{Finding, Symptom};

/// From this many steps after the last bad one, the text says so.
const PAST_AFTER: Step = 3;

pub(super) fn trouble(finding: &Finding<'_>, now: Step) -> Trouble {
    let present = &finding.present;
    let mut which = finding
        .caller
        .map_or_else(String::new, |it| format!(" from {}", shown_name(it)));
    if let Some(route) = finding.route {
        which += &format!(" to {route}");
    }

    let mut text = match finding.symptom {
        Symptom::Failing if finding.is_retried => format!(
            "attempts fail, and callers retry them ({:.0} of {:.0})",
            present.retried,
            present.calls + present.retried
        ),
        Symptom::Failing => failures(present.counts(), &which),
        Symptom::Hanging => format!("calls{which} get no response"),
        Symptom::Rejected => format!(
            "calls{which} are rejected ({:.0} of {:.0})",
            present.turned_away, present.calls
        ),
        Symptom::Slow if finding.harmed < present.timed / 2.0 => format!(
            "some calls{which} take far longer than usual ({:.0} of {:.0})",
            present.late, present.calls
        ),
        Symptom::Slow => {
            let (present_ms, usual_ms) = present.typical_ms();
            format!("calls{which} take {present_ms:.0} ms instead of {usual_ms:.1} ms")
        }
    };
    let also: BTreeSet<&str> = finding.also.iter().map(|(_, route)| *route).collect();
    if !also.is_empty() {
        text += &format!(", and the same on {}", listed(also.into_iter()));
    }
    let calm = now.saturating_sub(finding.episode.last);
    if calm >= PAST_AFTER {
        text += &format!(", last seen {} s ago", calm * STEP_S);
    }
    Trouble {
        symptom: finding.symptom,
        is_critical: finding.is_critical,
        text,
    }
}

/// Adds the causes and the times of a problem.
pub(super) fn add_history(problem: &mut CallProblem, diagnosis: &Diagnosis<'_>, now: Step) {
    let finding = diagnosis
        .cases
        .get(problem.service.as_str())
        .map(|case| &case.finding);
    let seconds_since = |step: Step| u64::from(now.saturating_sub(step) * STEP_S);
    problem.age_seconds = finding.map(|it| seconds_since(it.episode.since));

    let flood = finding.and_then(|it| flood::find(diagnosis, &problem.service, it));
    problem.preceded_by = flood.map(|flood| {
        let caller = shown_name(flood.caller);
        let text = format!(
            "a rise of the calls from {caller}, from {:.1} to {:.1} a second",
            flood.before, flood.present
        );
        PrecedingChange::new(ChangeKind::Calls, caller, text)
    });

    let callers = diagnosis.callers_of(&problem.service);
    let first = callers.iter().map(|calls| calls.pair.first).min();
    problem.called_for_s = first.map_or(0, seconds_since);

    if let Some(finding) = finding {
        let callers = callers.iter().filter(|_| finding.symptom != Symptom::Slow);
        problem.causes = added_up(callers.flat_map(|calls| {
            let rows = finding.causes(calls.pair).within(finding.span.clone());
            rows.filter(|row| finding.covers(calls.caller, &row.route))
        }));
    }
}

/// Links each problem with its cause. Critical ones come first, and among them the causes.
pub(super) fn link(problems: &mut [CallProblem], diagnosis: &Diagnosis<'_>) {
    let mut effects = BTreeMap::<&str, Vec<_>>::new();
    for (&service, case) in &diagnosis.cases {
        let chain = diagnosis.chain(service);
        if chain.length > 0 {
            effects
                .entry(chain.root)
                .or_default()
                .push((chain, service, case));
        }
    }

    for problem in problems.iter_mut() {
        let chain = diagnosis.chain(&problem.service);
        problem.uncertain = chain.is_guess;
        problem.caused_by = (chain.length > 0).then(|| chain.root.to_owned());

        // Callers eject an instance after fewer failures than a case needs.
        if problem.symptom.is_none() && !problem.has_healthy_instance {
            problem.caused_by = diagnosis.cause_of_few(&problem.service).map(str::to_owned);
            problem.uncertain = problem.caused_by.is_some();
        }

        let mut affected = effects.remove(problem.service.as_str()).unwrap_or_default();
        affected.sort_by_key(|(chain, ..)| chain.length);
        for (chain, service, case) in affected {
            problem.affects.push(service.to_owned());
            problem.uncertain |= chain.is_guess;
            problem.critical |= case.finding.is_critical;
        }
    }
    problems.sort_by_key(|it| {
        (
            !it.critical,
            it.caused_by.is_some(),
            Reverse(it.affects.len()),
        )
    });
}
