//! The conformance page of clients: what each client did, and for client libraries, the operations
//! that each method used. A test writes the section of its client; without the client, the section
//! stays unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use callboard_tests::conformance::{INSTALLED, Section};
use callboard_tests::description;
use serde_json::{Map, Value};

/// The result of a successful use.
const PASSED: &str = "passed";

/// The section of a client.
pub(crate) struct Client(Section);

impl Client {
    /// Creates a section. The title up to the first comma is the name of the client.
    pub(crate) fn new(title: &str) -> Self {
        Self(Section::new(
            "clients",
            title,
            &["Use", "Operations", "Result"],
        ))
    }

    /// Adds the version, for clients whose version this repository chooses.
    pub(crate) fn version(self, version: &str) -> Self {
        Self(self.0.about(&format!("Version {version}.")))
    }

    /// Adds a version that may be another one elsewhere.
    pub(crate) fn tried_with(self, version: &str) -> Self {
        Self(self.0.about(&format!("{INSTALLED}{version}.")))
    }

    /// Adds the version of a program of this machine, which may be another one elsewhere.
    pub(crate) fn installed(self, program: &Path, flag: &str) -> Self {
        let output = Command::new(program)
            .arg(flag)
            .output()
            .expect("starting the program succeeds");
        let text = [output.stdout, output.stderr].concat();
        match number(&String::from_utf8_lossy(&text)) {
            Some(version) => self.tried_with(version),
            None => self,
        }
    }

    /// Adds the version of a Debian package of this machine, for a program that does not print its
    /// own.
    pub(crate) fn packaged(self, package: &str) -> Self {
        let output = Command::new("dpkg-query")
            .args(["--show", "--showformat=${Version}", package])
            .output();
        let version = output
            .ok()
            .filter(|output| output.status.success())
            .map(|output| output.stdout);
        let version = version.map(|version| String::from_utf8_lossy(&version).into_owned());
        match version.as_deref().and_then(number) {
            Some(version) => self.tried_with(version),
            None => self,
        }
    }

    /// Adds a successful use; the test has already checked it.
    pub(crate) fn did(&mut self, what: &str) {
        self.0.row([what, "", PASSED]);
    }

    /// Adds an operation that the client must not use, with the reason.
    pub(crate) fn left_out(&mut self, operation: &str, why: &str) {
        self.0.row(["excluded", operation, why]);
    }

    /// Adds every method from the output of a script, with its operations and its result.
    pub(crate) fn methods(&mut self, said: &str, paths: &Map<String, Value>) {
        let mut asked: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
        for line in said.lines().filter_map(|line| line.strip_prefix("asked: ")) {
            let [method, verb, path] = *line.split(' ').collect::<Vec<_>>() else {
                panic!("expected three words: {line}")
            };
            let operation = match description::template(paths, path) {
                None => "an unknown path".to_owned(),
                Some(path) if paths[path][verb.to_lowercase()].is_null() => {
                    format!("no {verb} of {path}")
                }
                Some(path) => format!("{verb} {path}"),
            };
            asked.entry(method).or_default().insert(operation);
        }
        for line in said
            .lines()
            .filter_map(|line| line.strip_prefix("method: "))
        {
            let (method, result) = line
                .split_once(' ')
                .expect("a line contains a method and its result");
            let operations = asked
                .remove(method)
                .unwrap_or_default()
                .into_iter()
                .collect::<Vec<_>>()
                .join(", ");
            self.0.row([method, &operations, result]);
        }
    }

    /// Compares the section with the page, or writes it.
    pub(crate) fn hold(self) {
        self.0.hold();
    }
}

/// The first number with a dot in a text.
fn number(text: &str) -> Option<&str> {
    let words = text.split(|letter: char| !letter.is_ascii_digit() && letter != '.');
    words
        .map(|word| word.trim_matches('.'))
        .find(|word| word.contains('.'))
}

/// Returns the version of a Python package.
pub(crate) fn version_of(python: &Path, package: &str) -> String {
    let script = format!("import importlib.metadata as m; print(m.version({package:?}))");
    let output = Command::new(python)
        .args(["-B", "-c", &script])
        .output()
        .expect("starting Python succeeds");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}
