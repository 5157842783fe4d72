//! Every line of the conformance page of the command line, which has one for each command that ends.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use callboard_tests::binaries::{self, workspace};
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::usage::cpu_of_children;

use super::meter::cpu_of;
use super::rows::{SIZES, fill, guarded_node};
use super::verdict::{Cost, Costs, judge, lowest_of};

/// Commands that read a whole table for a short output, and why.
const WHOLE: &[(&str, &str)] = &[
    ("resolve", "it reads all rules, as a client does"),
    ("status", "it examines every service"),
];

/// The files that the lines read.
const FILES: [(&str, &str); 3] = [
    ("agent.hcl", "node_name = \"n1\"\ndata_dir = \"/tmp\"\n"),
    ("site.toml", "[hosts]\nh1 = \"192.0.2.1\"\n"),
    (
        "defaults.hcl",
        "Kind = \"service-defaults\"\nName = \"web\"\nProtocol = \"http\"\n",
    ),
];

/// Runs a command line in `folder`. Returns its exit code, its standard output, and its cost with
/// that of the node. The files that it names with `./` count as its input or output.
pub(super) fn run(node: &Node, folder: &Path, line: &str) -> (Option<i32>, String, Cost) {
    let mut command = Command::new("sh");
    command
        .args(["-c", &format!(r#"exec timeout 600 "$0" {line}"#)])
        .arg(binaries::control())
        .current_dir(folder)
        .env("CALLBOARD_HTTP_ADDR", node.http.address.to_string())
        .env("CALLBOARD_HTTP_TOKEN", MANAGEMENT)
        .env("VISUAL", "true")
        .stdin(Stdio::null());

    let of_children = || cpu_of_children().expect("this process has a state");
    let before = of_children();
    let (output, of_node) = cpu_of(node, || command.output().expect("the shell starts"));
    let cpu = of_node + of_children().saturating_sub(before);

    let files = line.split([' ', '@']).filter(|word| word.starts_with("./"));
    let of_files: usize = files.map(|path| bytes_in(&folder.join(path))).sum();
    let cost = Cost {
        cpu,
        bytes: line.len() + of_files + output.stdout.len() + output.stderr.len(),
    };
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    (output.status.code(), printed, cost)
}

/// The size of a file, or of all files below a directory, in bytes.
fn bytes_in(path: &Path) -> usize {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_in(&entry.path())).sum(),
        Err(_no_directory) => path.metadata().map_or(0, |file| file.len() as usize),
    }
}

/// The lines of the page, in their order.
fn lines() -> Vec<String> {
    let page = workspace().join("tests/expected/command-line.md");
    let page = std::fs::read_to_string(page).expect("the page exists");
    let cells = page.lines().filter_map(|row| row.split(" | ").nth(1));
    let lines = cells.filter_map(|cell| cell.strip_prefix('`')?.strip_suffix('`'));
    lines.map(str::to_owned).collect()
}

fn costs(lines: &[String], services: usize) -> Costs {
    let node = guarded_node();
    fill(node.http, services);
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    for (name, text) in FILES {
        std::fs::write(folder.path().join(name), text).expect("a file can be written");
    }

    let mut costs = Costs::new();
    let mut created = String::new();
    for line in lines {
        // Each id in a line is that of the latest object that was created with one.
        let places = ["{session}", "{token}", "{rule}"].into_iter();
        let filled = places.fold(line.replace("{folder}", "."), |line, place| {
            line.replace(place, &created)
        });
        let (_, printed, cost) = run(&node, folder.path(), &filled);
        costs.push((line.clone(), cost));

        let is_id = |word: &&str| word.len() == 36 && word.matches('-').count() == 4;
        if line.contains(" create ")
            && let Some(id) = printed.split_whitespace().find(is_id)
        {
            id.clone_into(&mut created);
        }
    }
    costs
}

#[test]
#[ignore = "takes minutes: cargo verify long growth"]
fn long_no_command_grows_faster_than_its_input_and_output() {
    let lines = lines();
    assert!(lines.len() > 100, "the page has few lines: {lines:?}");

    let costs = SIZES.map(|services| lowest_of(2, || costs(&lines, services)));
    // The CPU time of a command is known in steps of 10 ms, for each of user and system time.
    judge(costs, WHOLE, Duration::from_millis(30));
}
