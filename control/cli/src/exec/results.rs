//! Tracks the results of a remote command: which keys are new, what to print, and how the command
//! ended. Pure.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use callboard_common::exec::{JobKeys, Part};

/// An unterminated line is printed in pieces of this many bytes.
const LINE_MAX: usize = 64 * 1024;

/// A new result of a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeResult {
    /// The node.
    pub(crate) node: String,
    /// The result.
    pub(crate) part: Part,
}

/// Finds new keys below a job's directory. Remembers only the last one of each node.
#[derive(Debug)]
pub(crate) struct Tree {
    job: JobKeys,
    /// The last result of each node; earlier ones are not new.
    last: HashMap<String, Part>,
}

impl Tree {
    /// Starts without any results.
    pub(crate) fn new(job: JobKeys) -> Tree {
        Tree {
            job,
            last: HashMap::new(),
        }
    }

    /// The new results among all keys. A node's results are ordered: the acknowledgement, the
    /// output, the exit code.
    pub(crate) fn new_results(&mut self, keys: &[String]) -> Vec<NodeResult> {
        let found = keys.iter().filter_map(|key| self.job.read(key));
        let is_new =
            |(node, part): &(&str, Part)| self.last.get(*node).is_none_or(|last| part > last);
        let mut results: Vec<NodeResult> = found
            .filter(is_new)
            .map(|(node, part)| NodeResult {
                node: node.to_owned(),
                part,
            })
            .collect();
        results.sort_unstable();
        self.last.extend(
            results
                .iter()
                .map(|result| (result.node.clone(), result.part)),
        );
        results
    }
}

/// Counts the nodes that accepted the job, and how the command ended.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    acked: usize,
    ended: usize,
    failed: usize,
}

impl Tally {
    /// Records an acknowledgement.
    pub(crate) fn acknowledged(&mut self) {
        self.acked += 1;
    }

    /// Records an exit code.
    pub(crate) fn completed(&mut self, code: i64) {
        self.ended += 1;
        self.failed += usize::from(code != 0);
    }

    /// The allowed time without a response; twice as long while the command is running on a node.
    pub(crate) fn silence_limit(&self, wait: Duration) -> Duration {
        if self.acked > self.ended {
            wait.saturating_mul(2)
        } else {
            wait
        }
    }

    /// Whether the command succeeded on every node that started it.
    pub(crate) fn is_success(&self) -> bool {
        self.failed == 0 && self.ended >= self.acked
    }
}

impl std::fmt::Display for Tally {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} / {} node(s) completed / acknowledged",
            self.ended, self.acked
        )
    }
}

/// Assembles the output of the nodes into lines with the node's name. A line is printed once it is
/// complete.
#[derive(Debug, Default)]
pub(crate) struct Lines {
    unfinished: BTreeMap<String, Vec<u8>>,
}

impl Lines {
    /// Adds output of a node and returns the complete lines.
    pub(crate) fn push(&mut self, node: &str, output: &[u8]) -> Vec<u8> {
        let line = self.unfinished.entry(node.to_owned()).or_default();
        line.extend_from_slice(output);

        let mut printed = Vec::new();
        loop {
            let end = line.iter().take(LINE_MAX).position(|byte| *byte == b'\n');
            let (length, consumed) = match end {
                Some(end) => (end, end + 1),
                None if line.len() >= LINE_MAX => (LINE_MAX, LINE_MAX),
                None => return printed,
            };
            write(&mut printed, node, &line[..length]);
            line.drain(..consumed);
        }
    }

    /// The unterminated last line of a node.
    pub(crate) fn unfinished_line(&mut self, node: &str) -> Vec<u8> {
        let mut printed = Vec::new();
        if let Some(line) = self.unfinished.remove(node).filter(|line| !line.is_empty()) {
            write(&mut printed, node, &line);
        }
        printed
    }

    /// The unterminated last lines of all nodes.
    pub(crate) fn unfinished_lines(&mut self) -> Vec<u8> {
        let nodes: Vec<String> = self.unfinished.keys().cloned().collect();
        nodes
            .iter()
            .flat_map(|node| self.unfinished_line(node))
            .collect()
    }
}

fn write(printed: &mut Vec<u8>, node: &str, line: &[u8]) {
    // The format of `consul exec`.
    printed.extend_from_slice(format!("    {node}: ").as_bytes());
    printed.extend_from_slice(line);
    printed.push(b'\n');
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use callboard_common::exec::JobCall;

    fn job() -> JobKeys {
        JobCall {
            prefix: "_rexec".to_owned(),
            session: "s".to_owned(),
            ..JobCall::default()
        }
        .keys()
    }

    #[test]
    fn lines_after_a_long_one_get_the_name_of_their_node() {
        let long = "x".repeat(LINE_MAX);
        let output = format!("{long}rest\nshort\n");

        let printed = Lines::default().push("n1", output.as_bytes());

        let printed = String::from_utf8(printed).unwrap().replace(&long, "LONG");
        assert_eq!(printed, "    n1: LONG\n    n1: rest\n    n1: short\n");
    }

    #[test]
    fn each_key_is_reported_once_and_the_exit_code_last() {
        let job = job();
        let mut tree = Tree::new(job.clone());
        let keys = |parts: &[(&str, Part)]| {
            let mut keys: Vec<String> = parts
                .iter()
                .map(|(node, part)| job.key(node, *part))
                .collect();
            keys.extend([job.job(), "other".to_owned()]);
            keys.sort();
            keys
        };
        let results = |parts: &[(&str, Part)]| -> Vec<NodeResult> {
            parts
                .iter()
                .map(|(node, part)| NodeResult {
                    node: (*node).to_owned(),
                    part: *part,
                })
                .collect()
        };
        let first = [("a", Part::Ack), ("b", Part::Ack), ("b", Part::Out(0))];
        assert_eq!(tree.new_results(&keys(&first)), results(&first));
        assert_eq!(tree.new_results(&keys(&first)), []);
        let more = [
            ("a", Part::Out(0)),
            ("a", Part::Out(1)),
            ("a", Part::Exit),
            ("b", Part::Out(1)),
        ];
        assert_eq!(
            tree.new_results(&keys(&[&first[..], &more[..]].concat())),
            results(&more)
        );
        let later = [("b", Part::Out(7)), ("c", Part::Ack)];
        assert_eq!(
            tree.new_results(&keys(&later)),
            results(&later),
            "a node may take away what was read"
        );
        assert_eq!(
            tree.new_results(&keys(&[&more[..], &later[..]].concat())),
            []
        );
    }

    #[test]
    fn the_tally_reports_success_only_if_all_nodes_succeeded() {
        let second = Duration::from_secs(1);
        let mut tally = Tally::default();
        assert!(tally.is_success() && tally.silence_limit(second) == second);
        tally.acknowledged();
        assert!(!tally.is_success(), "it did not end");
        assert_eq!(tally.silence_limit(second), 2 * second);
        tally.completed(0);
        assert!(tally.is_success() && tally.silence_limit(second) == second);
        tally.acknowledged();
        tally.completed(3);
        assert!(!tally.is_success());
        assert_eq!(tally.to_string(), "2 / 2 node(s) completed / acknowledged");
    }

    #[test]
    fn complete_lines_are_printed_with_the_nodes_name() {
        let mut lines = Lines::default();
        let text = |printed: Vec<u8>| String::from_utf8(printed).unwrap();
        assert_eq!(text(lines.push("a", b"one\ntw")), "    a: one\n");
        assert_eq!(
            text(lines.push("b", b"x\n\ny\n")),
            "    b: x\n    b: \n    b: y\n"
        );
        assert_eq!(text(lines.push("a", b"o\n")), "    a: two\n");
        assert_eq!(text(lines.push("a", b"end")), "");
        assert_eq!(text(lines.unfinished_line("a")), "    a: end\n");
        assert_eq!(text(lines.unfinished_line("a")), "");
        let _ = lines.push("c", b"left");
        assert_eq!(text(lines.unfinished_lines()), "    c: left\n");
    }

    proptest! {
        #[test]
        fn no_output_is_lost(output in "([a-z]{0,5}\n?){0,12}", cuts in proptest::collection::vec(0usize..60, 0..6)) {
            let mut cuts: Vec<usize> = cuts.into_iter().map(|cut| cut.min(output.len())).collect();
            cuts.extend([0, output.len()]);
            cuts.sort_unstable();
            let mut lines = Lines::default();
            let mut printed = Vec::new();
            for pair in cuts.windows(2) {
                printed.extend(lines.push("n", &output.as_bytes()[pair[0]..pair[1]]));
            }
            printed.extend(lines.unfinished_lines());
            let expect: String = output.lines().map(|line| format!("    n: {line}\n")).collect();
            prop_assert_eq!(String::from_utf8(printed).unwrap(), expect);
        }
    }
}
