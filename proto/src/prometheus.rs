//! Writes metrics in Prometheus' text format 0.0.4, for the node, the sidecar and the bridge.
//!
//! OpenMetrics, which libraries write, cannot have our pages. It would give the gauge
//! `callboard_sidecar_connections` and the counter `callboard_sidecar_connections_total` one name,
//! and it spells the bound `le="1"` of users' queries as `le="1.0"`.

use std::fmt::Display;

/// The content type of a page.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The names and values of the labels of a series.
pub type Labels<'a> = &'a [(&'a str, &'a str)];

/// A page of metrics. Each method begins a metric, whose samples follow.
#[derive(Debug, Default)]
pub struct Page(String);

impl Page {
    /// Begins a gauge.
    pub fn gauge<'a>(&'a mut self, name: &'a str, help: &str) -> Metric<'a> {
        self.begin(name, help, "gauge")
    }

    /// Begins a counter.
    pub fn counter<'a>(&'a mut self, name: &'a str, help: &str) -> Metric<'a> {
        self.begin(name, help, "counter")
    }

    /// Begins a counter if the name ends with `_total`, and a gauge otherwise.
    pub fn metric<'a>(&'a mut self, name: &'a str, help: &str) -> Metric<'a> {
        if name.ends_with("_total") {
            self.counter(name, help)
        } else {
            self.gauge(name, help)
        }
    }

    /// Begins a histogram, whose series are written with [`Metric::buckets`].
    pub fn histogram<'a>(&'a mut self, name: &'a str, help: &str) -> Metric<'a> {
        self.begin(name, help, "histogram")
    }

    /// Begins a summary, whose series are written with [`Metric::quantiles`].
    pub fn summary<'a>(&'a mut self, name: &'a str, help: &str) -> Metric<'a> {
        self.begin(name, help, "summary")
    }

    /// Returns the text.
    #[must_use]
    pub fn into_text(self) -> String {
        self.0
    }

    fn begin<'a>(&'a mut self, name: &'a str, help: &str, kind: &str) -> Metric<'a> {
        let help = help.replace('\\', r"\\").replace('\n', r"\n");
        self.0 += &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
        Metric {
            text: &mut self.0,
            name,
        }
    }
}

/// A metric that has begun.
#[derive(Debug)]
pub struct Metric<'a> {
    text: &'a mut String,
    name: &'a str,
}

impl Metric<'_> {
    /// Writes its only sample, which has no labels.
    pub fn single(mut self, value: impl Display) {
        self.sample(&[], value);
    }

    /// Writes one sample of a gauge or a counter.
    pub fn sample(&mut self, labels: Labels<'_>, value: impl Display) {
        self.line("", labels, value);
    }

    /// Writes one series of a histogram. `counts` has the observations up to each bound that are
    /// above the bound before it, and last those above all bounds.
    pub fn buckets(&mut self, labels: Labels<'_>, bounds: &[f64], counts: &[u64], sum: f64) {
        self.line("_sum", labels, sum);
        self.line("_count", labels, counts.iter().sum::<u64>());

        let bounds = bounds.iter().map(f64::to_string).chain(["+Inf".to_owned()]);
        let mut so_far = 0;
        for (bound, count) in bounds.zip(counts) {
            so_far += count;
            self.line("_bucket", &[&[("le", &*bound)], labels].concat(), so_far);
        }
    }

    /// Writes one series of a summary: each share with its value, and the totals.
    pub fn quantiles(
        &mut self,
        labels: Labels<'_>,
        quantiles: impl IntoIterator<Item = (f64, f64)>,
        sum: f64,
        count: u64,
    ) {
        for (share, value) in quantiles {
            let share = share.to_string();
            self.sample(&[labels, &[("quantile", &*share)]].concat(), value);
        }
        self.line("_sum", labels, sum);
        self.line("_count", labels, count);
    }

    fn line(&mut self, suffix: &str, labels: Labels<'_>, value: impl Display) {
        let pair = |(name, value): &(&str, &str)| format!("{name}=\"{}\"", escaped(value));
        let pairs: Vec<String> = labels.iter().map(pair).collect();

        *self.text += self.name;
        *self.text += suffix;
        if !pairs.is_empty() {
            *self.text += &format!("{{{}}}", pairs.join(","));
        }
        *self.text += &format!(" {value}\n");
    }
}

fn escaped(label: &str) -> String {
    label
        .replace('\\', r"\\")
        .replace('"', "\\\"")
        .replace('\n', r"\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_metric_is_written_with_its_labels_escaped() {
        let labels = [("service", "a\"b\\c\n")];
        let mut page = Page::default();
        page.metric("calls_total", "Calls.").sample(&labels, 2);
        page.metric("open", "Open.").single(1.5);
        page.histogram("took", "Time.")
            .buckets(&[("a", "b")], &[0.5, 1.0], &[1, 0, 2], 9.0);
        page.summary("wait", "Wait.")
            .quantiles(&[], [(0.5, f64::NAN)], 0.0, 0);

        let expected = r#"# HELP calls_total Calls.
# TYPE calls_total counter
calls_total{service="a\"b\\c\n"} 2
# HELP open Open.
# TYPE open gauge
open 1.5
# HELP took Time.
# TYPE took histogram
took_sum{a="b"} 9
took_count{a="b"} 3
took_bucket{le="0.5",a="b"} 1
took_bucket{le="1",a="b"} 1
took_bucket{le="+Inf",a="b"} 3
# HELP wait Wait.
# TYPE wait summary
wait{quantile="0.5"} NaN
wait_sum 0
wait_count 0
"#;
        assert_eq!(page.into_text(), expected);
    }
}
