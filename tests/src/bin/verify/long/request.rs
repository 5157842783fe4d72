//! The arguments of `cargo verify long`.

use std::time::Duration;

use callboard_tests::length;

use crate::steps::INSTALL;

/// The beginning of the help.
pub(super) const USAGE: &str = "\
Usage: cargo verify long [OPTION]... [STEP|GROUP]...

Run the named steps, or all steps.

  --for TIME    Run the stalest first, and only those that fit into a time such as 90m
  --changed     Run only those that a change since their last pass concerns
  --since REV   The same, but ignore the changes up to a commit such as origin/main
  --list        List the steps instead";

/// Which steps the user asks for.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Request {
    /// The names of steps and groups. `None` stands for all.
    pub(super) names: Option<Vec<String>>,
    /// Whether the software of the suites is installed first.
    pub(super) installs: bool,
    /// The time for the whole run.
    pub(super) time: Option<Duration>,
    /// Whether a step runs only after a change that concerns it.
    pub(super) only_changed: bool,
    /// The commit up to which changes do not count.
    pub(super) since: Option<String>,
    /// Whether the steps are listed instead.
    pub(super) lists: bool,
}

impl Request {
    pub(super) fn parse(arguments: &[String]) -> Result<Request, String> {
        let mut request = Request::default();
        let mut arguments = arguments.iter();

        while let Some(argument) = arguments.next() {
            let (option, attached) = match argument.split_once('=') {
                Some((option @ ("--for" | "--since"), value)) => (option, Some(value)),
                _ => (argument.as_str(), None),
            };
            let mut value = || attached.or_else(|| arguments.next().map(String::as_str));

            match option {
                "--list" | "--help" | "-h" => request.lists = true,
                "--changed" => request.only_changed = true,
                "--for" => {
                    let time = value().and_then(length::parse);
                    request.time = Some(time.ok_or("--for needs a time such as 90m or 2h")?);
                }
                "--since" => {
                    let commit = value().ok_or("--since needs a commit such as origin/main")?;
                    request.since = Some(commit.to_owned());
                    request.only_changed = true;
                }
                _ if option.starts_with('-') => {
                    return Err(format!("unknown option {option}\n\n{USAGE}"));
                }
                name => request.add_name(name),
            }
        }
        Ok(request)
    }

    fn add_name(&mut self, name: &str) {
        let names = self.names.get_or_insert_default();
        if name == INSTALL.name {
            self.installs = true;
        } else {
            names.push(name.to_owned());
        }
    }
}

#[cfg(test)]
pub(super) fn parsed(line: &str) -> Result<Request, String> {
    let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    Request::parse(&words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_and_names_can_be_mixed() {
        let expected = Request {
            names: Some(vec!["seeds".to_owned(), "optimized".to_owned()]),
            time: Some(Duration::from_secs(5400)),
            only_changed: true,
            since: Some("main".to_owned()),
            ..Request::default()
        };
        assert_eq!(
            parsed("seeds --for 90m optimized --since=main"),
            Ok(expected)
        );
    }

    #[test]
    fn install_alone_selects_no_other_step() {
        let request = parsed("install").unwrap();
        assert_eq!((request.installs, request.names), (true, Some(Vec::new())));
    }

    #[test]
    fn a_wrong_option_is_refused_by_name() {
        for (line, part) in [
            ("--for", "--for needs a time"),
            ("--for 90", "such as 90m"),
            ("--since", "--since needs a commit"),
            ("--stalest", "unknown option --stalest"),
            ("--changed=no", "unknown option --changed=no"),
        ] {
            let error = parsed(line).unwrap_err();
            assert!(error.contains(part), "{line}: {error}");
        }
    }
}
