//! The rotation of made-up steps, in a real repository.

use callboard_tests::needs;
use tempfile::TempDir;

use super::*;
use crate::long::record;
use crate::long::request::parsed;
use crate::step::Step;

const fn step(name: &'static str, minutes: u64, concerns: &'static [&'static str]) -> LongStep {
    LongStep {
        step: Step::new(name, "", || Ok(())),
        minutes,
        concerns,
        length_variable: None,
    }
}

const GROUPS: &[Group] = &[
    Group {
        name: "plain",
        needs: "",
        build_minutes: 0,
        steps: &[
            step("a", 5, &["a", "sdk"]),
            step("b", 30, &["b", "a/shared.rs"]),
        ],
    },
    Group {
        name: "built",
        needs: "",
        build_minutes: 20,
        steps: &[step("c", 5, &["c"]), step("d", 5, &["d"])],
    },
];

/// A repository with a record.
struct Checkout {
    directory: TempDir,
    repository: Repository,
    record: Record,
}

impl Checkout {
    fn new() -> Checkout {
        needs::program("git");
        let directory = tempfile::tempdir().unwrap();
        let repository = Repository::at(directory.path());
        repository.git(&["init", "--initial-branch=main"]).unwrap();

        let checkout = Checkout {
            directory,
            repository,
            record: Record::default(),
        };
        checkout.commit("a/shared.rs");
        checkout
    }

    /// Creates or changes a file.
    fn edit(&self, path: &str) {
        let path = self.directory.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        std::fs::write(path, text + "more\n").unwrap();
    }

    fn commit(&self, path: &str) {
        self.edit(path);
        let commit = "-c user.name=test -c user.email=test@example.com -c commit.gpgsign=false \
                      commit --no-verify --message=change";
        for line in ["add --all", commit] {
            let arguments: Vec<&str> = line.split(' ').collect();
            self.repository.git(&arguments).unwrap();
        }
    }

    fn pass(&mut self, steps: &[&str]) {
        let commit = self.repository.clean_commit().unwrap();
        for step in steps {
            self.record.note_pass(step, &commit);
        }
    }

    fn rotation(&self, line: &str) -> Result<Rotation, String> {
        let request = parsed(line)?;
        let candidates = candidates(GROUPS, &request, &self.record, &self.repository)?;
        Ok(Rotation::new(candidates, request.time))
    }

    /// Returns the steps that run if each takes its minutes, and after `|` those that are left.
    fn run(&self, line: &str) -> String {
        let mut rotation = self.rotation(line).unwrap();
        let mut elapsed = Duration::ZERO;
        let mut names = String::new();
        while let Some(long) = rotation.next(elapsed) {
            elapsed += Duration::from_mins(long.minutes);
            names += long.step.name;
        }

        for candidate in rotation.left() {
            names = format!("{names}|{}", candidate.long.step.name);
        }
        names
    }
}

#[test]
#[ignore = "needs git: cargo verify"]
fn the_stalest_steps_run_first_as_far_as_the_time_allows() {
    let mut checkout = Checkout::new();
    checkout.pass(&["b"]);
    checkout.commit("other");
    checkout.pass(&["d", "a"]);

    assert_eq!(checkout.run(""), "abcd");
    assert_eq!(checkout.run("built a"), "acd");
    assert_eq!(checkout.run("--for 2h"), "cbda");
    // The second step of a group needs no build.
    assert_eq!(checkout.run("--for 25m"), "cda|b");
    assert_eq!(checkout.run("--for 24m"), "a|c|b|d");
    assert_eq!(checkout.run("--for 1m"), "|c|b|d|a");

    let left = checkout.rotation("").unwrap().left();
    assert_eq!(minutes_for(&left), 45 + 20);
}

#[test]
#[ignore = "needs git: cargo verify"]
fn a_step_is_concerned_until_it_has_passed_after_the_change() {
    let mut checkout = Checkout::new();
    checkout.pass(&["a", "b", "c"]);
    assert_eq!(checkout.run("--changed"), "d");

    checkout.pass(&["d"]);
    checkout.commit("sdk/README.md");
    assert_eq!(checkout.run("--changed"), "");

    checkout.commit("a/shared.rs");
    assert_eq!(checkout.run("--changed"), "ab");

    checkout.pass(&["a"]);
    checkout.edit("c/untracked.rs");
    assert_eq!(checkout.run("--changed"), "bc");
}

#[test]
#[ignore = "needs git: cargo verify"]
fn since_counts_only_the_changes_of_the_own_branch() {
    let mut checkout = Checkout::new();
    let switch = |checkout: &Checkout, arguments: &[&str]| {
        let arguments = [&["switch"], arguments].concat();
        checkout.repository.git(&arguments).unwrap();
    };
    checkout.repository.git(&["branch", "own"]).unwrap();
    checkout.commit("d/of_others.rs");
    switch(&checkout, &["own"]);

    checkout.commit("c/own.rs");
    assert_eq!(checkout.run("--since main"), "c");

    checkout.pass(&["c"]);
    assert_eq!(checkout.run("--since main"), "");
}

#[test]
#[ignore = "needs git: cargo verify"]
fn a_pass_at_an_unknown_commit_counts_as_none() {
    let mut checkout = Checkout::new();
    checkout.pass(&["a", "b", "c"]);
    checkout.record.note_pass("d", "0123456789ab");

    assert_eq!(checkout.run("--changed"), "d");
    assert_eq!(checkout.run("--for 2h"), "dabc");
}

#[test]
#[ignore = "needs git: cargo verify"]
fn only_the_record_may_differ_from_the_commit_of_a_pass() {
    let checkout = Checkout::new();
    checkout.edit(record::FILE);
    assert!(checkout.repository.clean_commit().is_ok());

    checkout.edit("a/shared.rs");
    let error = checkout.repository.clean_commit().unwrap_err();
    assert!(error.contains("uncommitted"), "{error}");
}

#[test]
#[ignore = "needs git: cargo verify"]
fn an_unknown_name_or_commit_is_refused() {
    let checkout = Checkout::new();
    for (line, part) in [("a e", r#"unknown step "e""#), ("--since mian", "mian")] {
        let error = checkout.rotation(line).err().unwrap();
        assert!(error.contains(part), "{line}: {error}");
    }
}
