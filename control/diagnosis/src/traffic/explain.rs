//! Puts a diagnosis into the problems of a report: its words, its causes, and its order. Pure.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use callboard_proto::api::traffic::FailureCount;

use super::diagnosis::Diagnosis;
use super::flood;
use super::problem::{CallProblem, ChangeKind, PrecedingChange, Trouble, failures};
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

    let mut rows: Vec<&FailureCount> = Vec::new();
    for calls in diagnosis.callers_of(&problem.service) {
        problem.called_for_s = problem.called_for_s.max(seconds_since(calls.pair.first));
        let Some(finding) = finding else {
            // While no call fails, as during an ejection, the last known causes are shown.
            rows.extend(
                calls
                    .pair
                    .failures
                    .back()
                    .into_iter()
                    .flat_map(|(_, rows)| rows),
            );
            continue;
        };

        let steps = match finding.symptom {
            _ if finding.caller.is_some_and(|it| it != calls.caller) => continue,
            Symptom::Slow => continue,
            Symptom::Rejected => &calls.pair.bad_calls,
            Symptom::Failing | Symptom::Hanging => &calls.pair.failures,
        };
        let in_span = steps
            .iter()
            .filter(|(step, _)| finding.span.contains(step))
            .flat_map(|(_, rows)| rows);
        rows.extend(in_span.filter(|row| finding.route.is_none_or(|it| it == row.route)));
    }

    // The list of causes is bounded, so the most frequent are added first.
    rows.sort_by_key(|row| Reverse(row.calls));
    for row in rows {
        row.clone().add_to(&mut problem.causes);
    }
    problem.causes.sort_by_key(|row| Reverse(row.calls));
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
