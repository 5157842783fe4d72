//! Progress, lag and problems of the bridge: on its terminal, for `bridge status`, and as metrics.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::side::Side;
use crate::migrate::write::Refused;
use crate::output::print_note;

/// The number of findings in a response, which must fit into a key.
const LISTED: usize = 100;

/// The result of one comparison of both sides.
#[derive(Debug, Clone)]
pub(super) struct Round {
    /// Every change before this time is included.
    pub(super) began: Instant,
    /// The number of hosts or rows of each side.
    pub(super) counts: [usize; 2],
    pub(super) written: usize,
    pub(super) conflicts: BTreeSet<String>,
    pub(super) refused: BTreeSet<String>,
    pub(super) notes: BTreeSet<String>,
}

impl Round {
    pub(super) fn new() -> Self {
        let (conflicts, refused, notes) = Default::default();
        Self { began: Instant::now(), counts: [0; 2], written: 0, conflicts, refused, notes }
    }

    /// Adds the writes and findings of a part of this round.
    pub(super) fn include(&mut self, part: Round) {
        self.written += part.written;
        self.conflicts.extend(part.conflicts);
        self.refused.extend(part.refused);
        self.notes.extend(part.notes);
    }

    pub(super) fn wrote(&mut self, side: Side, tried: usize, refused: &Refused) {
        self.written += tried - refused.len();
        self.refused.extend(refused.iter().map(|(row, reason)| format!("{row} in {side}: {reason}")));
    }

    pub(super) fn has_problems(&self) -> bool {
        !self.conflicts.is_empty() || !self.refused.is_empty()
    }

    fn findings(&self) -> impl Iterator<Item = String> {
        let kinds = [("conflict", &self.conflicts), ("refused", &self.refused), ("note", &self.notes)];
        kinds.into_iter().flat_map(|(kind, lines)| lines.iter().map(move |line| format!("{kind}: {line}")))
    }

    /// Takes the results of the next round, adds up the writes, and prints the findings that are new.
    pub(super) fn advance(&mut self, next: Round) {
        let known: BTreeSet<String> = self.findings().collect();
        next.findings().filter(|line| !known.contains(line)).for_each(print_note);
        *self = Round { written: self.written + next.written, ..next };
    }
}

/// The state of this process.
#[derive(Debug)]
pub(super) struct Report {
    /// `None` while this bridge is not the active one, or cannot work.
    pub(super) leader: Option<Side>,
    pub(super) catalog: Round,
    pub(super) data: Round,
}

impl Report {
    fn sum(&self, count: impl Fn(&Round) -> usize) -> usize {
        count(&self.catalog) + count(&self.data)
    }

    /// One line with the progress and the lag.
    pub(super) fn summary(&self) -> String {
        let lag = self.catalog.began.min(self.data.began).elapsed().as_secs_f64();
        let Some(leader) = self.leader else { return format!("not active; lag {lag:.1} s") };
        let ([consul, callboard], rows) = (self.catalog.counts, self.data.counts[leader]);
        let (conflicts, refused) = (self.sum(|round| round.conflicts.len()), self.sum(|round| round.refused.len()));
        format!(
            "hosts: {consul} in Consul, {callboard} in Callboard; {leader} leads with {rows} rows; \
             {conflicts} conflicts, {refused} refused; lag {lag:.1} s"
        )
    }

    /// The summary and the findings.
    pub(super) fn details(&self) -> String {
        let findings = self.data.findings().chain(self.catalog.findings()).take(LISTED);
        std::iter::once(self.summary()).chain(findings).collect::<Vec<_>>().join("\n")
    }

    fn metrics(&self) -> String {
        let by_part = |value: fn(&Round) -> String| {
            [("part=\"catalog\"", value(&self.catalog)), ("part=\"data\"", value(&self.data))]
        };
        let by_side = |value: &dyn Fn(Side) -> usize| {
            [("side=\"consul\"", Side::Consul), ("side=\"callboard\"", Side::Callboard)]
                .map(|(label, side)| (label, value(side).to_string()))
        };
        let families = [
            ("leading", "gauge", by_side(&|side| usize::from(self.leader == Some(side)))),
            ("hosts", "gauge", by_side(&|side| self.catalog.counts[side])),
            ("lag_seconds", "gauge", by_part(|round| round.began.elapsed().as_secs_f64().to_string())),
            ("conflicts", "gauge", by_part(|round| round.conflicts.len().to_string())),
            ("refused", "gauge", by_part(|round| round.refused.len().to_string())),
            ("writes_total", "counter", by_part(|round| round.written.to_string())),
        ];
        let texts = families.map(|(name, kind, samples)| {
            let samples = samples.map(|(label, value)| format!("callboard_bridge_{name}{{{label}}} {value}\n"));
            format!("# TYPE callboard_bridge_{name} {kind}\n{}", samples.concat())
        });
        texts.concat()
    }
}

/// Responds to every request with the metrics, in the text format of Prometheus.
pub(super) async fn serve_metrics(listener: TcpListener, report: watch::Receiver<Report>) -> Infallible {
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                print_note(format!("accepting a connection for metrics failed; retrying: {error}"));
                tokio::time::sleep(Duration::from_secs(1)).await;
                continue;
            }
        };
        let report = report.clone();
        let service = service_fn(move |_| {
            let response = http::Response::builder().header(http::header::CONTENT_TYPE, "text/plain; version=0.0.4");
            std::future::ready(response.body(report.borrow().metrics()))
        });
        tokio::spawn(http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service));
    }
}
