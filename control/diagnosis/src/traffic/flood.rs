//! Finds the caller whose calls have risen before a problem. Pure.

use callboard_proto::good_calls::{CERTAIN, Comparison, Share};
use callboard_proto::ports;

use super::diagnosis::Diagnosis;
use super::series::{STEP_S, Span};
use super::symptom::{CallsOf, Finding};

/// The factor by which the calls of one caller must rise. An application may repeat a call that has
/// timed out a few times.
const RISE: f64 = 4.0;

/// A caller with its calls a second.
pub(super) struct Flood<'a> {
    pub(super) caller: &'a str,
    pub(super) before: f64,
    pub(super) present: f64,
}

/// Follows a rise of the calls to a service back to the caller at which it begins.
pub(super) fn find<'a>(
    diagnosis: &Diagnosis<'a>,
    service: &str,
    finding: &Finding<'_>,
) -> Option<Flood<'a>> {
    let floods = rises(diagnosis, service, finding);
    let mut passed = vec![ports::split(service).0];
    origin(diagnosis, finding, &mut passed, floods)
}

/// Finds the rise that no other explains. A service in a circle of calls also floods itself, which
/// is why those that are `passed` do not count.
fn origin<'a: 'p, 'p>(
    diagnosis: &Diagnosis<'a>,
    finding: &Finding<'_>,
    passed: &mut Vec<&'p str>,
    floods: Vec<Flood<'a>>,
) -> Option<Flood<'a>> {
    floods.into_iter().find_map(|flood| {
        if passed.contains(&flood.caller) {
            return None;
        }
        passed.push(flood.caller);

        let earlier = rises(diagnosis, flood.caller, finding);
        if earlier.is_empty() {
            return (flood.present >= RISE * flood.before).then_some(flood);
        }
        origin(diagnosis, finding, passed, earlier)
    })
}

/// The callers that have added calls, those with most first. Returns none unless the calls of all
/// have more than doubled.
fn rises<'a>(diagnosis: &Diagnosis<'a>, service: &str, finding: &Finding<'_>) -> Vec<Flood<'a>> {
    let callers = diagnosis.callers_of(service);

    // A first step is incomplete, and a queue may have grown for a while before the problem.
    let firsts = callers.iter().filter_map(|it| it.pair.total.steps.front());
    let first = firsts.map(|(step, _)| step + 1).min().unwrap_or_default();
    let Some(steps) = finding.episode.since.checked_sub(first + 2) else {
        return Vec::new();
    };
    let before = first..=first + steps / 2;

    let seconds = |span: &Span| f64::from((span.end() - span.start() + 1) * STEP_S);
    let rate = |calls: &CallsOf<'_>, span: &Span| {
        let sum = calls.pair.total.sum(span);
        f64::from(sum.calls + sum.hanging) / seconds(span)
    };
    let mut rises: Vec<_> = callers
        .iter()
        .map(|calls| Flood {
            caller: calls.caller,
            before: rate(calls, &before),
            present: rate(calls, &finding.span),
        })
        .collect();

    // At twice the earlier rate, the present would have this share of the calls of both times.
    let before_s = seconds(&before);
    let present_s = seconds(&finding.span);
    let doubled = 2.0 * present_s / (2.0 * present_s + before_s);
    let earlier: f64 = rises.iter().map(|it| it.before * before_s).sum();
    let present: f64 = rises.iter().map(|it| it.present * present_s).sum();
    if Comparison::at_most(Share::new(present, earlier + present), doubled).score() < CERTAIN {
        return Vec::new();
    }

    let added = |it: &Flood<'_>| it.present - it.before;
    rises.retain(|it| added(it) >= earlier / before_s / 2.0);
    let wants_more = |calls: &CallsOf<'_>| {
        let work = |span: &Span| f64::from(calls.pair.work(span)) / seconds(span);
        work(&finding.span) > 2.0 * work(&before)
    };
    let eager: Vec<_> = callers.iter().filter(|it| wants_more(it)).collect();
    rises.retain(|rise| eager.iter().any(|it| it.caller == rise.caller));
    rises.sort_by(|one, other| added(other).total_cmp(&added(one)));
    rises
}
