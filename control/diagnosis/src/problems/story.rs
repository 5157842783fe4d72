//! Joins the problems of one incident, so that the first tells the cause and its consequences. Pure.
//!
//! The others stay in the report for scripts, and name the service that they follow from.

use std::collections::HashMap;

use super::problem::{Kind, Problem};
use super::processes::read_log;
use crate::traffic::{ServiceCrashes, TrafficReport};

/// A crash is named in a problem that began at most this long after it, in seconds.
const CRASH_BEFORE_S: u64 = 60;

pub(super) fn join(problems: &mut [Problem], traffic: &TrafficReport) {
    let of_calls: HashMap<_, _> = traffic
        .problems
        .iter()
        .map(|it| (&it.service, it))
        .collect();
    let crashes: HashMap<_, _> = traffic.crashes.iter().map(|it| (&it.service, it)).collect();

    // The problem that tells most about a service speaks for it.
    let mut speakers = HashMap::<String, usize>::new();
    for (position, problem) in problems
        .iter()
        .enumerate()
        .filter(|(_, it)| rank(it).is_some())
    {
        let speaker = speakers.entry(problem.service.clone()).or_insert(position);
        let known = &problems[*speaker];
        if (problem.severity, rank(problem)) < (known.severity, rank(known)) {
            *speaker = position;
        }
    }

    for (service, &position) in &speakers {
        let speaker = &mut problems[position];
        let calls = of_calls.get(service);
        let age_s = calls.map_or(u64::MAX, |it| it.age_seconds.unwrap_or(0));
        if let Some(crashes) = crashes.get(service)
            && crashes.age_seconds <= age_s.saturating_add(CRASH_BEFORE_S)
        {
            name_crash(speaker, crashes);
        }
        if let Some(calls) = calls.filter(|_| speaker.kind != Kind::Calls) {
            speaker.text += &(calls.relation() + &calls.prelude());
        }
    }

    for position in 0..problems.len() {
        let service = &problems[position].service;
        let root = of_calls.get(service).and_then(|it| it.caused_by.as_ref());
        let Some(&speaker) = speakers.get(root.unwrap_or(service)) else {
            continue;
        };
        if speaker != position && rank(&problems[position]).is_some() {
            problems[speaker].severity =
                problems[speaker].severity.min(problems[position].severity);
            problems[position].caused_by = problems[speaker].service.clone();
            problems[position].remedy = problems[speaker].remedy.clone();
        }
    }
}

/// The lower, the more a problem tells about an outage; none if it is about something else.
fn rank(problem: &Problem) -> Option<usize> {
    let kinds = [
        Kind::CrashLoop,
        Kind::Vanished,
        Kind::ServiceDown,
        Kind::Calls,
    ];
    kinds.iter().position(|kind| *kind == problem.kind)
}

fn name_crash(problem: &mut Problem, crashes: &ServiceCrashes) {
    let how = crashes.sentence();
    for text in problem.headline.iter_mut().chain([&mut problem.text]) {
        *text = match problem.kind {
            Kind::CrashLoop => return,
            Kind::Calls if crashes.down => format!("is down ({how}): {text}"),
            _ => format!("{text} (it {how})"),
        };
    }
    problem.remedy = read_log(crashes);
}
