//! Writes the page that lists, for each operation of the API description, the rows on the other
//! pages.
//!
//! Every operation needs a row about permissions, one about blocking queries if it supports them,
//! and at least one request: from a recording, a test vector, a client library or schemathesis.

use std::collections::{BTreeMap, BTreeSet};

use callboard_tests::conformance::{Section, written};
use callboard_tests::description;
use callboard_tests::node::Node;
use serde_json::{Map, Value};

/// Operations that no page covers, and the test that does.
const COVERED_ELSEWHERE: &[(&str, &str)] = &[
    ("GET /ui/{name}", "a web page: suite `e2e`, `operation`"),
    (
        "GET /v1/agent/metrics/stream",
        "an endless response: suite `e2e`, `configuration`",
    ),
    (
        "GET /v1/agent/presence",
        "an endless response: suite `presence`",
    ),
    ("GET /v1/openapi.json", "the API description: this suite"),
];

const METHODS: [&str; 4] = ["GET", "PUT", "POST", "DELETE"];

/// The contents of the pages, by operation.
#[derive(Default)]
struct Coverage {
    /// Recorded exchanges: equal responses, and responses with an intended difference.
    recorded: BTreeMap<String, (u32, u32)>,
    vectors: BTreeMap<String, BTreeSet<u8>>,
    /// Rows about permissions; 0 for an exempt operation.
    permissions: BTreeMap<String, u32>,
    waiting: BTreeMap<String, u32>,
    /// Number of methods by client library.
    methods: BTreeMap<String, BTreeMap<String, u32>>,
    /// Operations that schemathesis skips, with the reason.
    skipped: BTreeMap<String, String>,
}

impl Coverage {
    fn read(paths: &Map<String, Value>) -> Self {
        let mut found = Coverage::default();
        for row in ["http", "acl"]
            .into_iter()
            .flat_map(written)
            .flat_map(|(_, rows)| rows)
        {
            let count: u32 = row[2].parse().expect("a count");
            let (equal, intended) = found.recorded.entry(row[0].clone()).or_default();
            *if row[3] == "as recorded" {
                equal
            } else {
                intended
            } += count;
        }
        for row in written("vectors").into_values().flatten() {
            let number = row[0].parse().expect("a vector has a number");
            for operation in operations(paths, &row[1]) {
                found.vectors.entry(operation).or_default().insert(number);
            }
        }
        for (title, rows) in written("rights") {
            for row in rows {
                *found.permissions.entry(row[0].clone()).or_default() +=
                    u32::from(title == "Required permissions");
            }
        }
        for row in written("waiting").into_values().flatten() {
            *found.waiting.entry(row[0].clone()).or_default() += 1;
        }
        for (title, rows) in written("clients") {
            let client = title.split(',').next().unwrap_or(&title);
            for row in rows.iter().filter(|row| !row[1].is_empty()) {
                if client == "schemathesis" {
                    found.skipped.insert(row[1].clone(), row[2].clone());
                    continue;
                }
                for operation in row[1].split(", ") {
                    let methods = found.methods.entry(operation.to_owned()).or_default();
                    *methods.entry(client.to_owned()).or_default() += 1;
                }
            }
        }
        found
    }

    /// The cells of an operation, and whether anything sends a request to it.
    fn cells(&self, operation: &str) -> ([String; 6], bool) {
        let recorded = self.recorded.get(operation).map(|counts| match counts {
            (equal, 0) => format!("{equal} equal"),
            (0, intended) => format!("{intended} different"),
            (equal, intended) => format!("{equal} equal, {intended} different"),
        });
        let vectors = self
            .vectors
            .get(operation)
            .map(|numbers| listed(numbers.iter()));
        let permissions = self.permissions.get(operation).map(|count| match count {
            0 => "exempt".to_owned(),
            count => rows(*count),
        });
        let methods = self.methods.get(operation);
        let methods =
            methods.map(|of| listed(of.iter().map(|(client, count)| format!("{client} {count}"))));
        let skipped = self.skipped.get(operation);
        let covered =
            recorded.is_some() || vectors.is_some() || methods.is_some() || skipped.is_none();
        let cells = [
            recorded.unwrap_or_default(),
            vectors.unwrap_or_default(),
            permissions.unwrap_or_default(),
            self.waiting
                .get(operation)
                .map(|count| rows(*count))
                .unwrap_or_default(),
            methods.unwrap_or_default(),
            skipped.map_or_else(|| "tested".to_owned(), |why| format!("skipped: {why}")),
        ];
        (cells, covered)
    }
}

fn rows(count: u32) -> String {
    if count == 1 {
        "1 row".to_owned()
    } else {
        format!("{count} rows")
    }
}

fn listed<T: ToString>(things: impl Iterator<Item = T>) -> String {
    things
        .map(|thing| thing.to_string())
        .collect::<Vec<_>>()
        .join(", ")
}

/// The operations in a text, each a method followed by a path.
fn operations(paths: &Map<String, Value>, text: &str) -> Vec<String> {
    let words: Vec<&str> = text.split([' ', ',']).collect();
    let named = words.windows(2).filter(|pair| METHODS.contains(&pair[0]));
    named
        .filter_map(|pair| {
            Some(format!(
                "{} {}",
                pair[0],
                description::template(paths, pair[1])?
            ))
        })
        .collect()
}

#[test]
fn the_pages_cover_every_operation() {
    let paths = description::paths(&Node::dev().http, None);
    let found = Coverage::read(&paths);
    let mut page = Section::new(
        "endpoints",
        "Coverage of each operation",
        &[
            "Operation",
            "Recorded exchanges",
            "Vectors",
            "Permissions",
            "Blocking queries",
            "Client methods",
            "Schemathesis",
        ],
    )
    .about(
        "The numbers of equal and different responses are those of `http.md` and `acl.md`, which \
         give the reason for each difference.",
    );
    let mut wrong = Vec::new();
    let mut described = BTreeSet::new();
    for (path, item) in &paths {
        for (method, operation) in item.as_object().expect("a path has operations") {
            let name = format!("{} {path}", method.to_uppercase());
            let (cells, covered) = found.cells(&name);
            if cells[2].is_empty() {
                wrong.push(format!("{name}: no row about permissions"));
            }
            let parameters = operation["parameters"].to_string();
            let blocks = parameters.contains("\"index\"") || parameters.contains("/index\"");
            if blocks && method == "get" && cells[3].is_empty() {
                wrong.push(format!("{name}: no row about blocking queries"));
            }
            let elsewhere = COVERED_ELSEWHERE.iter().any(|(known, _)| *known == name);
            match (covered, elsewhere) {
                (false, false) => wrong.push(format!("{name}: no suite sends a request")),
                (true, true) => {
                    wrong.push(format!("{name}: in COVERED_ELSEWHERE, but covered here"));
                }
                _ => {}
            }
            page.row(std::iter::once(name.clone()).chain(cells));
            described.insert(name);
        }
    }
    // An operation on a page must exist. Client libraries also send requests to unknown paths,
    // which have no operation.
    let is_operation = |name: &str| {
        METHODS
            .iter()
            .any(|method| name.starts_with(&format!("{method} /")))
    };
    let shown = [found.permissions.keys(), found.waiting.keys()]
        .into_iter()
        .flatten();
    let shown: BTreeSet<&String> = shown
        .chain(found.methods.keys())
        .filter(|name| is_operation(name))
        .collect();
    wrong.extend(
        shown
            .into_iter()
            .filter(|name| !described.contains(*name))
            .map(|name| format!("{name}: not in the API description")),
    );
    assert!(
        wrong.is_empty(),
        "{} rows are missing or obsolete:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
    page.hold();
    let mut page = Section::new(
        "endpoints",
        "Covered by other tests",
        &["Operation", "Test"],
    );
    for (name, place) in COVERED_ELSEWHERE {
        page.row([*name, *place]);
    }
    page.hold();
}
