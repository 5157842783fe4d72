//! The HTTP API that Consul 2.0 documents, compared with a control node: every operation, query
//! parameter and request field.
//!
//! The facts are in `../data`: `operations.txt` has the operations with their parameters and
//! bodies, `objects.txt` the fields of the bodies and their types. `samples.txt` has valid values
//! where a type does not suffice, and `answers.txt` says why a field is refused or has no effect;
//! `parameters.txt` does so for parameters, and `missing.txt` for operations. `operations`,
//! `parameters` and `fields` send the requests and write the page `fields.md`.

mod effects;
mod fields;
mod operations;
mod parameters;
mod samples;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use callboard_tests::binaries::workspace;
use callboard_tests::http::Http;
use callboard_tests::node::{MANAGEMENT, Node};
use serde_json::json;

/// A file of facts, read while the test runs: it changes more often than the code.
fn data(name: &str) -> String {
    let path = workspace().join("tests/node/conformance/data").join(name);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The lines of a file of facts, without comments.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// A node with access control and the objects of `setup.txt`, and a client with all rights.
fn node() -> (Node, Http) {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("acl.json");
    let settings = json!({"acl": {"enabled": true, "tokens": {"initial_management": MANAGEMENT}}});
    std::fs::write(&file, settings.to_string()).expect("writing the configuration succeeds");
    let node = Node::dev_with(&["-config-file", file.to_str().expect("the path is UTF-8")]);
    let http = node.http.with_token(MANAGEMENT);
    for line in lines(&data("setup.txt")) {
        let mut words = line.splitn(3, ' ');
        let method = words.next().expect("a method");
        let path = words.next().expect("a path");
        let reply = http
            .request(method, path, words.next().unwrap_or_default().as_bytes())
            .expect("the node answers");
        assert_eq!(reply.status, 200, "{line}: {}", reply.text());
    }
    (node, http)
}

/// A documented operation.
#[derive(Debug, Clone)]
struct Operation {
    method: String,
    path: String,
    parameters: Vec<String>,
    /// The objects of `objects.txt` that the body may be.
    bodies: Vec<String>,
}

impl Operation {
    fn name(&self) -> String {
        format!("{} {}", self.method, self.path)
    }
}

/// All documented operations.
fn operations() -> Vec<Operation> {
    let parse = |line: &str| {
        let mut words = line.split(' ').map(str::to_owned);
        let method = words.next().expect("a method");
        let path = words.next().expect("a path");
        let (parameters, bodies): (Vec<String>, Vec<String>) =
            words.partition(|word| word.starts_with('?'));
        let parameters = parameters
            .into_iter()
            .map(|name| name.trim_start_matches('?').to_owned())
            .collect();
        Operation {
            method,
            path,
            parameters,
            bodies,
        }
    };
    lines(&data("operations.txt")).map(parse).collect()
}

/// The fields of an object, each with its type.
type Objects = BTreeMap<String, Vec<(String, String)>>;

/// The fields of all documented request bodies.
fn objects() -> Objects {
    let parse = |line: &str| {
        let (name, fields) = line.split_once(": ").expect("an object has fields");
        let fields = fields
            .split(' ')
            .map(|field| field.split_once('=').expect("a field has a type"));
        (
            name.to_owned(),
            fields
                .map(|(field, kind)| (field.to_owned(), kind.to_owned()))
                .collect(),
        )
    };
    lines(&data("objects.txt")).map(parse).collect()
}

/// What `answers.txt` says of a field that a read does not show.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Answer {
    /// Another value than the default one is refused, with the reason.
    Refused(String),
    /// Accepted without an effect, with the reason.
    Harmless(String),
    /// Honoured, as the test with this name shows.
    Tested(String),
    /// Honoured; a read shows the value in a field with this name.
    Renamed(String),
}

/// The answers by the name of their field, `Object.Field`, with `*` for any object or field.
struct Answers {
    all: BTreeMap<String, Answer>,
    used: BTreeSet<String>,
}

impl Answers {
    fn read() -> Self {
        let parse = |line: &str| {
            let (kind, rest) = line.split_once(' ').expect("an answer has a kind");
            let (about, text) = rest.split_once(": ").expect("an answer has a text");
            let text = text.to_owned();
            let answer = match kind {
                "refused" => Answer::Refused(text),
                "harmless" => Answer::Harmless(text),
                "tested" => Answer::Tested(text),
                "renamed" => Answer::Renamed(text),
                _ => panic!("unknown answer {line:?}"),
            };
            (about.to_owned(), answer)
        };
        Self {
            all: lines(&data("answers.txt")).map(parse).collect(),
            used: BTreeSet::new(),
        }
    }

    /// The answer about one of the names, the first that is known.
    fn about(&mut self, names: &[String]) -> Option<Answer> {
        let name = names.iter().find(|name| self.all.contains_key(*name))?;
        self.used.insert(name.clone());
        self.all.get(name).cloned()
    }

    /// The answers that nothing asked for.
    fn unused(&self) -> Vec<String> {
        let unused = self.all.keys().filter(|name| !self.used.contains(*name));
        unused
            .map(|name| format!("{name}: in answers.txt, but needless"))
            .collect()
    }
}

/// The text of the source file that has a test with this name, and of the files that it includes.
fn source_of(test: &str) -> Option<String> {
    let declares = |text: &str| {
        let before = text
            .split_once(&format!("fn {test}("))
            .map(|(before, _)| before.trim_end().trim_end_matches("async").trim_end());
        let before =
            before.and_then(|before| before.lines().rfind(|line| !line.contains("#[ignore")));
        before
            .is_some_and(|before| before.ends_with("test]") || before.starts_with("#[tokio::test("))
    };
    fn find(folder: &Path, declares: &dyn Fn(&str) -> bool) -> Option<String> {
        let entries = std::fs::read_dir(folder)
            .ok()?
            .flatten()
            .map(|entry| entry.path());
        entries
            .filter(|path| !path.ends_with("target"))
            .find_map(|path| match path.is_dir() {
                true => find(&path, declares),
                false if path.extension().is_some_and(|extension| extension == "rs") => {
                    let text = std::fs::read_to_string(&path)
                        .ok()
                        .filter(|text| declares(text))?;
                    let included = text
                        .split("include_str!(\"")
                        .skip(1)
                        .filter_map(|rest| rest.split('"').next());
                    let included: String = included
                        .filter_map(|name| std::fs::read_to_string(folder.join(name)).ok())
                        .collect();
                    Some(text + &included)
                }
                false => None,
            })
    }
    ["tests", "sdk", "control", "proto"]
        .iter()
        .find_map(|folder| find(&workspace().join(folder), &declares))
}

/// The letters and digits of a name, which may be written with other case and in several words.
fn letters(name: &str) -> String {
    name.chars()
        .filter(|letter| letter.is_alphanumeric())
        .map(|letter| letter.to_ascii_lowercase())
        .collect()
}

/// Whether the test with this name exists in a file that mentions the field.
fn tests(test: &str, field: &str) -> bool {
    source_of(test).is_some_and(|text| letters(&text).contains(&letters(field)))
}
