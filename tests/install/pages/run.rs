//! Runs the steps of a page in one shell, and compares their output with what the page shows. Each
//! page has an empty directory and a network of its own, because it uses fixed ports.

use std::fs;
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::process::ChildStdin;
use std::time::{Duration, Instant};

use callboard_tests::namespace::Namespace;
use callboard_tests::process::Process;
use callboard_tests::{binaries, needs, tools, wait};
use tempfile::TempDir;

use super::page::Page;
use super::plan::{Step, steps};
use crate::shell::Session;

const LIMIT: Duration = Duration::from_secs(120);

/// Whether the shown lines are among the printed ones, in order. `…` stands for any text, and
/// spacing does not count.
pub(crate) fn shows(printed: &str, shown: &str) -> bool {
    let tight = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut printed = printed.lines().map(tight);
    let mut shown = shown
        .lines()
        .map(tight)
        .filter(|line| !line.is_empty() && line != "…");
    shown.all(|pattern| printed.any(|line| fits(&line, &pattern)))
}

fn fits(line: &str, pattern: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('…') else {
        return line == pattern;
    };
    let Some(rest) = line.strip_prefix(start) else {
        return false;
    };
    (0..=rest.len())
        .filter_map(|at| rest.get(at..))
        .any(|rest| fits(rest, pattern))
}

/// The terminal of a page's reader. Its shell ends at the first command that fails.
struct Terminal {
    shell: Session,
    input: ChildStdin,
    home: TempDir,
    network: Namespace,
}

impl Terminal {
    fn open(page: &Page) -> Terminal {
        let home = tempfile::tempdir().expect("creating a temporary directory succeeds");
        let network = Namespace::make(&page.path.replace('/', "-"));

        let control = binaries::control();
        let ours = control.parent().expect("a binary is in a directory");
        let path = format!(
            "{}:{}:{}:/usr/sbin",
            ours.display(),
            tools::NOMAD.directory().join("bin").display(),
            std::env::var("PATH").expect("PATH is set")
        );
        let mut bash = network.inside(&needs::program("bash"));
        bash.arg("-e")
            .process_group(0)
            .current_dir(&home)
            .env_clear()
            .env("PATH", path)
            .env("HOME", home.path())
            .env("TMPDIR", home.path());

        let (process, mut input) = Process::with_input(&mut bash);
        writeln!(input, "{}", include_str!("run.sh")).expect("the shell runs");
        Terminal {
            shell: Session(process),
            input,
            home,
            network,
        }
    }

    /// Runs a step, and says how its result differs from the page.
    fn check(&mut self, step: &Step) -> Result<(), String> {
        let start = Instant::now();
        loop {
            let result = self.run(step).and_then(|printed| {
                if shows(&printed, &step.shown) {
                    Ok(())
                } else {
                    Err(format!("shows\n{}but prints\n{printed}", step.shown))
                }
            });

            let may_repeat = step.is_repeated && start.elapsed() < LIMIT;
            if result.is_ok() || !may_repeat {
                return result;
            }
            std::thread::sleep(Duration::from_millis(300));
        }
    }

    /// Returns what the commands of a step have printed.
    fn run(&mut self, step: &Step) -> Result<String, String> {
        // Each block has a file of its own, because the programs that it starts go on printing.
        let output = self.home.path().join(format!(".{}.out", step.line));
        let block = format!(
            "{{\n{}\n}} < /dev/null &> '{}'",
            step.script,
            output.display()
        );

        // A repeated block gets a subshell, so that the terminal outlives its failure. The status is not
        // taken with `||`, which would turn off `-e` inside.
        let typed = if step.is_repeated {
            format!("set +e; (set -e; {block}); echo $?; set -e")
        } else {
            format!("{block}; echo $?")
        };
        writeln!(self.input, "{typed}").expect("the shell runs");

        let shell = &mut self.shell.0;
        let status = shell.line_if_any(LIMIT);
        let printed = fs::read_to_string(output).unwrap_or_default();
        match status.as_deref() {
            Some("0") => Ok(printed),
            Some(code) => Err(format!("exit status: {code}\n{printed}")),
            None => {
                let end = wait::within(Duration::from_secs(5), || {
                    (!shell.is_alive()).then(|| shell.wait(LIMIT).to_string())
                });
                let end = end.as_deref().unwrap_or("no end");
                Err(format!("{end}\n{printed}{}", shell.stderr()))
            }
        }
    }
}

impl Drop for Terminal {
    /// `callboard-sidecar run` takes its application out of the process group of the shell.
    fn drop(&mut self) {
        self.network.kill_processes();
    }
}

/// Runs the blocks of a page, up to the first one that fails.
pub(super) fn run(page: &Page) -> Result<(), String> {
    let steps = steps(page)?;

    // The first node that a page starts is its own. One with another port comes beside that.
    let has_own_node = steps
        .iter()
        .filter(|step| !step.script.contains("-http-port"))
        .any(|step| {
            step.script.starts_with("start_node ") || step.script.starts_with("foreman start ")
        });
    let default_node = (!has_own_node).then(|| Step {
        line: 0,
        script: "start_node callboard agent -dev -node n1".to_owned(),
        shown: String::new(),
        is_repeated: false,
    });

    let mut terminal = Terminal::open(page);
    for step in default_node.iter().chain(&steps) {
        terminal
            .check(step)
            .map_err(|error| format!("{}:{}: {error}", page.path, step.line))?;
    }
    Ok(())
}

#[test]
#[ignore = "needs root for network namespaces: cargo verify"]
fn a_wrong_block_is_named() {
    needs::program("curl");
    for (text, error) in [
        (
            "```sh\ntrue\n```\n```sh\ncallboard kv history absent\ntrue\n```",
            "wrong:4: exit status: 3",
        ),
        ("```sh\necho 10\n```\n\n```text\n1\n```", "but prints\n10"),
        ("```hcl\nsever = true\n```", "sever"),
        (
            "```hcl\nwatches = [{ type = \"key\" }]\n```",
            "does not run",
        ),
        ("```toml\nupstreems = []\n```", "upstreems"),
    ] {
        let found = run(&Page::parse("wrong", text)).expect_err(text);
        assert!(found.contains(error), "{found}");
    }
}

#[test]
fn shown_lines_match_whole_lines_in_order() {
    let verdicts =
        ["a 1\nc", "a…\n…\nb", "…1", "a", "c\nb", "a…2"].map(|shown| shows("a   1\nb\nc\n", shown));
    assert_eq!(verdicts, [true, true, true, false, false, false]);
}
