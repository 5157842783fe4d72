//! Runs the steps of a page in one shell, and compares their output with what the page shows. Each
//! page has an empty directory and a network of its own, because it uses fixed ports.

use std::fmt::Write as _;
use std::fs;
use std::time::Duration;

use callboard_tests::namespace::Namespace;
use callboard_tests::{binaries, needs, wait};

use super::page::Page;
use super::plan::steps;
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

/// Returns the number of blocks that ran.
fn run(page: &Page) -> Result<usize, String> {
    let steps = steps(page)?;
    if steps.is_empty() {
        return Ok(0);
    }
    let mut script = include_str!("run.sh").to_owned();
    if !steps
        .iter()
        .any(|step| step.script.starts_with("start_node "))
    {
        script += "start_node callboard agent -dev -node n1 &> ~/node.log\n";
    }
    for step in &steps {
        writeln!(script, "{{\n{}\n}} &>> ~/{}.out", step.script, step.line)
            .expect("a string accepts text");
    }

    let home = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let network = Namespace::make(&page.path.replace('/', "-"));
    let control = binaries::control();
    let programs = control
        .parent()
        .expect("a binary is in a directory")
        .display();
    let path = format!(
        "{programs}:{}:/usr/sbin",
        std::env::var("PATH").expect("PATH is set")
    );
    let mut bash = network.inside(&needs::program("bash"));
    bash.current_dir(&home)
        .env_clear()
        .env("PATH", path)
        .env("HOME", home.path())
        .env("TMPDIR", home.path());
    let mut session = Session::start(bash, &script);
    let status = wait::within(LIMIT, || {
        (!session.0.is_alive()).then(|| session.0.wait(LIMIT))
    });
    network.kill_processes();

    let read = |name: &str| fs::read_to_string(home.path().join(name)).ok();
    let mut started = steps
        .iter()
        .filter_map(|step| Some((step, read(&format!("{}.out", step.line))?)));
    if !status.is_some_and(|status| status.success()) {
        let end = status.map_or("no end".to_owned(), |status| status.to_string());
        let last = started
            .next_back()
            .map(|(step, printed)| (step.line, printed));
        let (line, printed) = last.unwrap_or_else(|| (0, read("node.log").unwrap_or_default()));
        return Err(format!(
            "{}:{line}: {end}\n{printed}{}",
            page.path,
            session.0.stderr()
        ));
    }
    match started.find(|(step, printed)| !shows(printed, &step.shown)) {
        Some((step, printed)) => Err(format!(
            "{}:{}: shows\n{}but prints\n{printed}",
            page.path, step.line, step.shown
        )),
        None => Ok(steps.len()),
    }
}

#[test]
#[ignore = "needs root for network namespaces: cargo verify"]
fn the_blocks_of_all_pages_work_when_pasted() {
    for program in ["curl", "dig", "dnsmasq", "nginx", "python3"] {
        needs::program(program);
    }
    let results: Vec<_> = Page::all().iter().map(run).collect();
    let errors: Vec<String> = results
        .iter()
        .filter_map(|result| result.clone().err())
        .collect();
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    let count: usize = results.into_iter().flatten().sum();
    assert!(count > 30, "{count}");
    println!("{count} blocks ran");
}

#[test]
#[ignore = "needs root for network namespaces: cargo verify"]
fn a_wrong_block_is_named() {
    needs::program("curl");
    for (text, error) in [
        (
            "```sh\ntrue\n```\n```sh\ncallboard kv get absent\ntrue\n```",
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
