//! Every documented query parameter: a response of the node says whether it is honoured, refused or
//! without effect.
//!
//! `parameters.txt` has a line for each parameter, with `*` for any operation:
//!
//! - `changes VALUE OTHER`: honoured; the response differs from the one for the query string OTHER
//!   (`-`: none).
//! - `rejects VALUE: TEXT`: honoured; an invalid value is refused with this text.
//! - `tested: NAME`: honoured, as the test with this name shows.
//! - `refused VALUE: REASON` and `harmless VALUE: REASON`.
//!
//! A path after `@` replaces the one of the operation.

use std::collections::{BTreeMap, BTreeSet};

use callboard_tests::conformance::Section;
use callboard_tests::description;
use callboard_tests::http::{Http, Reply};
use serde_json::Value;

use super::{Operation, data, letters, lines, node, operations, tests};

/// Selectors of Consul Enterprise, which every operation must refuse.
const EVERYWHERE: [&str; 2] = ["ns", "partition"];

/// What stands for the arguments of paths.
const ARGUMENTS: &[(&str, &str)] = &[
    ("{accessor}", "00000000-0000-0000-0000-000000000002"),
    ("{address}", "127.0.0.1:1"),
    ("{gateway}", "gate"),
    ("{id}", "00000000-0000-0000-0000-000000000001"),
    ("{key}", "a/b"),
    ("{kind}", "service-defaults"),
    ("{name}", "web"),
    ("{node}", "e1"),
    ("{service}", "web"),
    ("{state}", "any"),
    ("{use}", "default"),
];

/// A line of `parameters.txt`.
struct Probe {
    operation: String,
    parameter: String,
    kind: String,
    value: String,
    other: String,
    path: Option<String>,
    text: String,
}

fn probes() -> Vec<Probe> {
    let parse = |line: &str| {
        let (probe, text) = line.split_once(": ").unwrap_or((line, ""));
        let (operation, rest) = probe.split_once(" ?").expect("a line names a parameter");
        let mut words = rest.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let path = words
            .iter()
            .position(|word| word.starts_with('@'))
            .map(|place| words.remove(place)[1..].to_owned());
        let mut words = words.into_iter();
        let mut next = || words.next().unwrap_or_default();
        Probe {
            operation: operation.to_owned(),
            parameter: next(),
            kind: next(),
            value: next(),
            other: next(),
            path,
            text: text.to_owned(),
        }
    };
    lines(&data("parameters.txt")).map(parse).collect()
}

/// The same for two responses that differ only in their place in time.
fn shown(reply: &Reply) -> (u16, String) {
    (reply.status, reply.text())
}

impl Probe {
    /// Returns what is wrong.
    fn check(&self, http: &Http, operation: &Operation) -> Result<(), String> {
        let path = self.path.clone().unwrap_or_else(|| {
            ARGUMENTS
                .iter()
                .fold(operation.path.clone(), |path, (argument, value)| {
                    path.replace(argument, value)
                })
        });
        let ask = |query: &str| {
            let separator = if path.contains('?') { '&' } else { '?' };
            let path = if query == "-" {
                path.clone()
            } else {
                format!("{path}{separator}{query}")
            };
            http.request(&operation.method, &path, b"")
                .expect("the node answers")
        };
        let set = || ask(&format!("{}={}", self.parameter, self.value));
        match self.kind.as_str() {
            "changes" => {
                let with = shown(&set());
                let without = shown(&ask(&self.other));
                if with.0 == 200 && with != without {
                    Ok(())
                } else {
                    Err(format!("{with:?} and {without:?}"))
                }
            }
            "rejects" => {
                let reply = set();
                let is_right = reply.status >= 400 && reply.text().contains(&self.text);
                if is_right {
                    Ok(())
                } else {
                    Err(format!("{:?}", shown(&reply)))
                }
            }
            "refused" => {
                let reply = set();
                let text = letters(&reply.text());
                let names = [&self.parameter, &self.value]
                    .iter()
                    .any(|name| text.contains(&letters(name)))
                    || reply.text().contains("No path to datacenter");
                if reply.status >= 400 && names {
                    Ok(())
                } else {
                    Err(format!("{:?}", shown(&reply)))
                }
            }
            "harmless" => {
                let other = if self.other.is_empty() {
                    "-"
                } else {
                    &self.other
                };
                let with = shown(&set());
                let without = shown(&ask(other));
                if with == without {
                    Ok(())
                } else {
                    Err(format!("{with:?} and {without:?}"))
                }
            }
            "tested" if tests(&self.text, &self.parameter) => Ok(()),
            "tested" => Err(format!("no test {} in a file that mentions it", self.text)),
            other => panic!("unknown kind {other:?}"),
        }
    }
}

#[derive(Default)]
struct Row {
    honoured: BTreeSet<String>,
    refused: BTreeSet<String>,
    harmless: BTreeSet<String>,
}

fn listed(names: &BTreeSet<String>) -> String {
    names
        .iter()
        .map(|name| format!("`{name}`"))
        .collect::<Vec<_>>()
        .join(", ")
}

#[test]
#[expect(
    clippy::too_many_lines,
    reason = "it checks each parameter and writes the page from the same results"
)]
fn every_documented_parameter_is_honoured_or_has_a_reason() {
    let (_node, http) = node();
    let paths = description::paths(&http, None);
    let probes = probes();
    let mut used = BTreeSet::new();
    let mut wrong = Vec::new();
    let mut rows = BTreeMap::new();
    let mut reasons = BTreeMap::new();
    for operation in operations() {
        let name = operation.name();
        let Some(described) = description::template(&paths, &operation.path)
            .map(|template| &paths[template][operation.method.to_lowercase()])
            .filter(|operation| operation.is_object())
        else {
            continue;
        };
        let row: &mut Row = rows.entry(name.clone()).or_default();
        for parameter in operation
            .parameters
            .iter()
            .map(String::as_str)
            .chain(EVERYWHERE)
        {
            let fits = |probe: &&(usize, &Probe), operation: &str| {
                probe.1.parameter == parameter && probe.1.operation == operation
            };
            let find = |operation: &str| {
                probes
                    .iter()
                    .enumerate()
                    .find(|probe| fits(&probe, operation))
            };
            let Some((place, probe)) = find(&name).or_else(|| find("*")) else {
                wrong.push(format!("{name} ?{parameter}: not in parameters.txt"));
                continue;
            };
            used.insert(place);
            if let Err(found) = probe.check(&http, &operation) {
                let found: String = found.chars().take(400).collect();
                wrong.push(format!(
                    "{name} ?{parameter}: {} {}: {found}",
                    probe.kind, probe.value
                ));
            }
            let names = match probe.kind.as_str() {
                "refused" => &mut row.refused,
                "harmless" => &mut row.harmless,
                _ => {
                    let all = described["parameters"].as_array().into_iter().flatten();
                    if !all
                        .into_iter()
                        .any(|known: &Value| known["name"] == parameter)
                    {
                        wrong.push(format!(
                            "{name} ?{parameter}: honoured, but not in the API description"
                        ));
                    }
                    &mut row.honoured
                }
            };
            names.insert(parameter.to_owned());
            if matches!(probe.kind.as_str(), "refused" | "harmless") {
                let about = if probe.operation == "*" {
                    "any operation"
                } else {
                    &probe.operation
                };
                reasons.insert(
                    (parameter.to_owned(), about.to_owned()),
                    (probe.kind.clone(), probe.text.clone()),
                );
            }
        }
    }
    let unused = probes
        .iter()
        .enumerate()
        .filter(|(place, _)| !used.contains(place));
    wrong.extend(
        unused.map(|(_, probe)| format!("{} ?{}: needless", probe.operation, probe.parameter)),
    );
    assert!(
        wrong.is_empty(),
        "{} parameters are wrong:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
    let mut page = Section::new(
        "fields",
        "Query parameters",
        &["Operation", "Honoured", "Refused", "Without effect"],
    )
    .about("A refused parameter is accepted with its default value, such as `?ns=default`.");
    for (operation, row) in &rows {
        page.row([
            operation.clone(),
            listed(&row.honoured),
            listed(&row.refused),
            listed(&row.harmless),
        ]);
    }
    page.hold();
    let mut page = Section::new(
        "fields",
        "Query parameters, reasons",
        &["Parameter", "Operation", "Result", "Reason"],
    );
    for ((parameter, operation), (kind, why)) in reasons {
        let result = if kind == "refused" {
            "refused"
        } else {
            "no effect"
        };
        page.row([format!("`{parameter}`"), operation, result.to_owned(), why]);
    }
    page.hold();
}
