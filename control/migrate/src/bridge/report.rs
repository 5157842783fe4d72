//! Progress, lag and problems of the bridge: on its terminal, for `bridge status`, and as metrics.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Instant;

use callboard_proto::bridge::Side;
use callboard_proto::prometheus::{Metric, Page};

use crate::document::Refused;
use crate::error::Error;
use crate::ledger::Part;

/// The number of findings in a response, which must fit into a key.
const LISTED: usize = 100;

/// The kind of a line in the status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Finding {
    Conflict,
    Refused,
    Note,
}

/// The result of one comparison of both sides.
#[derive(Debug, Clone, Default)]
pub(super) struct Round {
    /// The number of hosts or rows of each side.
    pub(super) counts: [usize; 2],
    pub(super) written: usize,
    pub(super) findings: BTreeSet<(Finding, String)>,
}

impl Round {
    pub(super) fn add(&mut self, finding: Finding, line: impl Into<String>) {
        self.findings.insert((finding, line.into()));
    }

    pub(super) fn wrote(&mut self, side: Side, tried: usize, refused: &Refused) {
        self.written += tried - refused.len();
        for (row, reason) in refused {
            self.add(Finding::Refused, format!("{row} in {side}: {reason}"));
        }
    }
}

fn line((finding, text): &(Finding, String)) -> String {
    format!("{}: {text}", format!("{finding:?}").to_lowercase())
}

#[derive(Debug, Default)]
struct Progress {
    /// The last round, with the writes of all.
    round: Round,
    /// Since when a round has been under way or failing.
    behind: Option<Instant>,
    failure: Option<String>,
}

/// The state of this process.
#[derive(Debug)]
pub struct Report {
    pub(super) print: fn(&str),
    /// `None` while this bridge is not the active one.
    pub(super) leader: Option<Side>,
    /// By [`Part`].
    parts: [Progress; 4],
    /// The findings about watchdogs and servers.
    setup: Round,
}

const DATA: &[Part] = &[Part::Access, Part::Rules, Part::Keys];
const CATALOG: &[Part] = &[Part::Catalog];
const ALL: &[Part] = &[Part::Access, Part::Rules, Part::Keys, Part::Catalog];

impl Report {
    /// `print` gets the lines for the operator.
    #[must_use]
    pub fn new(print: fn(&str)) -> Self {
        let mut report = Self {
            print,
            leader: None,
            parts: Default::default(),
            setup: Round::default(),
        };
        report.resign();
        report
    }

    pub(super) fn resign(&mut self) {
        self.leader = None;
        for part in ALL {
            self.begin(*part);
        }
    }

    pub(super) fn begin(&mut self, part: Part) {
        self.parts[part as usize]
            .behind
            .get_or_insert_with(Instant::now);
    }

    /// Takes the result of a round, and prints the findings that are new.
    pub(super) fn advance(&mut self, part: Part, mut round: Round) {
        let last = &self.parts[part as usize].round;
        self.print_new(last, &round);
        round.written += last.written;
        self.parts[part as usize] = Progress {
            round,
            behind: None,
            failure: None,
        };
    }

    pub(super) fn advance_setup(&mut self, round: Round) {
        self.print_new(&self.setup, &round);
        self.setup = round;
    }

    fn print_new(&self, last: &Round, next: &Round) {
        next.findings
            .difference(&last.findings)
            .for_each(|finding| (self.print)(&line(finding)));
    }

    pub(super) fn fail(&mut self, part: Part, error: &Error) {
        let failure = format!(
            "copying {} failed; retrying: {error}",
            format!("{part:?}").to_lowercase()
        );
        self.begin(part);
        if self.parts[part as usize]
            .failure
            .replace(failure.clone())
            .as_ref()
            != Some(&failure)
        {
            (self.print)(&failure);
        }
    }

    fn rounds<'a>(&'a self, parts: &'a [Part]) -> impl Iterator<Item = &'a Round> {
        let rounds = parts.iter().map(|part| &self.parts[*part as usize].round);
        rounds.chain(parts.contains(&Part::Catalog).then_some(&self.setup))
    }

    pub(super) fn count(&self, parts: &[Part], wanted: Finding) -> usize {
        self.rounds(parts)
            .flat_map(|round| &round.findings)
            .filter(|(finding, _)| *finding == wanted)
            .count()
    }

    fn lag(&self, parts: &[Part]) -> f64 {
        let since = parts
            .iter()
            .filter_map(|part| self.parts[*part as usize].behind)
            .min();
        since.map_or(0.0, |since| since.elapsed().as_secs_f64())
    }

    pub(super) fn has_problems(&self) -> bool {
        self.count(ALL, Finding::Conflict) + self.count(ALL, Finding::Refused) > 0
    }

    pub(super) fn data_differs(&self) -> bool {
        self.count(DATA, Finding::Conflict) + self.count(DATA, Finding::Refused) > 0
    }

    /// One line with the progress and the lag.
    pub(super) fn summary(&self) -> String {
        let lag = self.lag(ALL);
        let Some(leader) = self.leader else {
            return format!("not active; lag {lag:.1} s");
        };
        let [consul, callboard] = self.parts[Part::Catalog as usize].round.counts;
        let rows: usize = self.rounds(DATA).map(|round| round.counts[leader]).sum();
        let [conflicts, refused] =
            [Finding::Conflict, Finding::Refused].map(|finding| self.count(ALL, finding));
        format!(
            "hosts: {consul} in Consul, {callboard} in Callboard; {leader} leads with {rows} \
             rows; {conflicts} conflicts, {refused} refused; lag {lag:.1} s"
        )
    }

    /// The summary and the findings, problems first.
    pub(super) fn details(&self) -> String {
        let mut findings: Vec<_> = self.rounds(ALL).flat_map(|round| &round.findings).collect();
        findings.sort_by_key(|(finding, _)| *finding);
        let more = (findings.len() > LISTED).then(|| {
            format!(
                "and {} more in the bridge's output",
                findings.len() - LISTED
            )
        });
        let lines =
            std::iter::once(self.summary()).chain(findings.into_iter().take(LISTED).map(line));
        Vec::from_iter(lines.chain(more)).join("\n")
    }

    /// The metrics, in the text format of Prometheus.
    #[must_use]
    pub fn metrics(&self) -> String {
        let mut page = Page::default();
        let hosts = self.parts[Part::Catalog as usize].round.counts;

        let help = "1 for the leading side.";
        by_side(page.metric("callboard_bridge_leading", help), |side| {
            usize::from(self.leader == Some(side))
        });
        let help = "Hosts that belong to each side.";
        by_side(page.metric("callboard_bridge_hosts", help), |side| {
            hosts[side]
        });

        let help = "Time for which a comparison has been under way or failing.";
        by_part(page.metric("callboard_bridge_lag_seconds", help), |parts| {
            self.lag(parts)
        });
        let help = "Conflicts between the two sides.";
        by_part(page.metric("callboard_bridge_conflicts", help), |parts| {
            self.count(parts, Finding::Conflict)
        });
        let help = "Rows that a side refuses.";
        by_part(page.metric("callboard_bridge_refused", help), |parts| {
            self.count(parts, Finding::Refused)
        });
        let help = "Rows written or deleted.";
        by_part(
            page.metric("callboard_bridge_writes_total", help),
            |parts| self.rounds(parts).map(|round| round.written).sum::<usize>(),
        );
        page.into_text()
    }
}

fn by_side(mut metric: Metric<'_>, value: impl Fn(Side) -> usize) {
    metric.sample(&[("side", "consul")], value(Side::Consul));
    metric.sample(&[("side", "callboard")], value(Side::Callboard));
}

/// Access control, rules and keys are shown together, as data.
fn by_part<V: Display>(mut metric: Metric<'_>, value: impl Fn(&[Part]) -> V) {
    metric.sample(&[("part", "catalog")], value(CATALOG));
    metric.sample(&[("part", "data")], value(DATA));
}
