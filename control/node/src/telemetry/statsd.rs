//! The metrics under Consul's names as lines of the statsd protocol. Sent by `push`.

use std::fmt::Display;

use callboard_cluster::Cluster;

use super::Telemetry;
use super::consul::label;

/// The largest datagram that is not split on the way, less the headers.
const DATAGRAM_MAX: usize = 1400;

/// How labels and the host name are encoded.
#[derive(Debug, Clone, Copy)]
pub(super) enum Dialect<'a> {
    /// In the name.
    Plain,
    /// Labels are tags, in addition to these configured tags. The receiver adds the host name.
    Tagged(&'a [String]),
}

impl Dialect<'_> {
    fn line(
        self,
        mut name: String,
        label: Option<&str>,
        value: impl Display,
        kind: &str,
    ) -> String {
        let tags = match self {
            Dialect::Plain => {
                name.extend(label.into_iter().flat_map(|label| [".", label]));
                Vec::new()
            }
            Dialect::Tagged(tags) => label
                .map(|label| format!("path:{label}"))
                .into_iter()
                .chain(tags.iter().cloned())
                .collect(),
        };
        let tags = if tags.is_empty() {
            String::new()
        } else {
            format!("|#{}", tags.join(","))
        };
        format!(
            "{}:{value}|{kind}{tags}\n",
            name.replace([':', ' ', '|', '\n'], "_")
        )
    }
}

impl Telemetry {
    /// Renders the metrics as statsd lines: the gauges, and the counters and samples of the last
    /// interval.
    pub(super) fn statsd(&self, cluster: &Cluster, dialect: Dialect<'_>) -> Vec<String> {
        let naming = &self.naming;
        let gauge = |name| match dialect {
            Dialect::Plain => naming.gauge(name),
            Dialect::Tagged(_) => vec![naming.other(name)],
        };
        let gauges = self.gauges(cluster).into_iter();
        let gauges =
            gauges.flat_map(|(name, value)| gauge(name).into_iter().map(move |name| (name, value)));
        let mut lines: Vec<String> = gauges
            .map(|(name, value)| dialect.line(name, None, value, "g"))
            .collect();

        let (samples, counters) = self.series(cluster);
        for series in counters
            .iter()
            .filter(|series| series.reading.last.count > 0)
        {
            lines.push(dialect.line(
                naming.other(series.name),
                None,
                series.reading.last.count,
                "c",
            ));
        }

        for series in samples {
            let values = &series.reading.values;
            let count = series.reading.last.count;
            // Only some values of an interval may be kept. The sample rate tells the receiver so.
            let kind = rated(values.len(), count);
            let path = series.path.map(label);
            lines.extend(values.iter().map(|value| {
                dialect.line(naming.other(series.name), path.as_deref(), value, &kind)
            }));
        }
        lines
    }
}

/// The type of a time, with the share of all values that is sent.
fn rated(sent: usize, count: u64) -> String {
    if sent as u64 == count {
        "ms".to_owned()
    } else {
        format!("ms|@{}", sent as f64 / count as f64)
    }
}

/// Joins lines to datagrams.
pub(super) fn datagrams(lines: Vec<String>) -> Vec<String> {
    let mut datagrams: Vec<String> = Vec::new();
    for line in lines {
        match datagrams
            .last_mut()
            .filter(|last| last.len() + line.len() <= DATAGRAM_MAX)
        {
            Some(last) => last.push_str(&line),
            None => datagrams.push(line),
        }
    }
    datagrams
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_part_of_the_name_or_tags() {
        let check = |dialect: Dialect<'_>, label, expect: &str| {
            assert_eq!(
                dialect.line("consul.a b".to_owned(), label, 1.5, "ms"),
                expect
            );
        };
        let tags = ["env:test".to_owned()];
        check(Dialect::Plain, None, "consul.a_b:1.5|ms\n");
        check(
            Dialect::Plain,
            Some("v1.kv._"),
            "consul.a_b.v1.kv._:1.5|ms\n",
        );
        check(Dialect::Tagged(&[]), None, "consul.a_b:1.5|ms\n");
        check(
            Dialect::Tagged(&tags),
            Some("v1.kv._"),
            "consul.a_b:1.5|ms|#path:v1.kv._,env:test\n",
        );
    }

    #[test]
    fn the_rate_gives_the_number_of_all_values() {
        assert_eq!(rated(3, 3), "ms");
        assert_eq!(rated(25, 100), "ms|@0.25");
    }

    #[test]
    fn datagrams_have_whole_lines_and_a_bounded_length() {
        let lines = vec!["a".repeat(700); 5];
        let lengths: Vec<usize> = datagrams(lines).iter().map(String::len).collect();
        assert_eq!(lengths, [1400, 1400, 700]);
    }
}
