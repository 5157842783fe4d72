//! The file that says at which commit each long step has last passed.

use std::fmt;
use std::path::Path;

/// Its path in the workspace.
pub(super) const FILE: &str = "tests/long-passes.txt";

const HEADER: &str = "\
# The commit at which each long step has last passed, the newest pass last. `cargo verify long` writes this file.
";

/// The passes, the oldest first.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Record {
    passes: Vec<Pass>,
}

#[derive(Debug, PartialEq)]
struct Pass {
    step: String,
    commit: String,
}

impl Record {
    pub(super) fn read(workspace: &Path) -> Result<Record, String> {
        let text = std::fs::read_to_string(workspace.join(FILE))
            .map_err(|error| format!("reading {FILE}: {error}"))?;
        Record::parse(&text)
    }

    pub(super) fn write(&self, workspace: &Path) -> Result<(), String> {
        std::fs::write(workspace.join(FILE), self.to_string())
            .map_err(|error| format!("writing {FILE}: {error}"))
    }

    /// Of two lines for one step, as a merge may leave them, the later one counts.
    fn parse(text: &str) -> Result<Record, String> {
        let mut record = Record::default();
        for (index, line) in text.lines().enumerate() {
            let words: Vec<&str> = line.split_whitespace().collect();
            match words[..] {
                [] => {}
                [first, ..] if first.starts_with('#') => {}
                [step, commit] if commit.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
                    record.note_pass(step, commit);
                }
                _ => {
                    return Err(format!(
                        "{FILE}:{}: expected a step and a commit, found {line:?}",
                        index + 1
                    ));
                }
            }
        }
        Ok(record)
    }

    /// The commit at which a step has last passed.
    pub(super) fn commit(&self, step: &str) -> Option<&str> {
        Some(&self.passes[self.position(step)?].commit)
    }

    /// The number of steps whose last pass was before this one's.
    pub(super) fn position(&self, step: &str) -> Option<usize> {
        self.passes.iter().position(|pass| pass.step == step)
    }

    pub(super) fn note_pass(&mut self, step: &str, commit: &str) {
        self.passes.retain(|pass| pass.step != step);
        self.passes.push(Pass {
            step: step.to_owned(),
            commit: commit.to_owned(),
        });
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HEADER)?;
        for Pass { step, commit } in &self.passes {
            writeln!(f, "{step:<12} {commit}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use callboard_tests::binaries::workspace;

    use super::*;
    use crate::long::steps::GROUPS;

    #[test]
    fn a_new_pass_replaces_the_old_one_and_comes_last() {
        let mut record = Record::parse("# old\r\nseeds aa\r\n\r\nbugs bb\r\n").unwrap();
        record.note_pass("seeds", "cc");

        let record = Record::parse(&record.to_string()).unwrap();
        assert_eq!(record.commit("seeds"), Some("cc"));
        assert_eq!(record.position("seeds"), Some(1));
        assert_eq!(record.commit("bugs"), Some("bb"));
        assert_eq!(record.commit("fuzz"), None);
    }

    #[test]
    fn the_marks_of_a_merge_are_refused_with_their_line() {
        let error = Record::parse("seeds aa\n<<<<<<< HEAD\n").unwrap_err();
        assert!(error.contains("long-passes.txt:2"), "{error}");
    }

    #[test]
    fn the_file_names_only_steps_that_exist() {
        for pass in Record::read(workspace()).unwrap().passes {
            let mut steps = GROUPS.iter().flat_map(|group| group.steps);
            assert!(steps.any(|long| long.step.name == pass.step), "{pass:?}");
        }
    }
}
