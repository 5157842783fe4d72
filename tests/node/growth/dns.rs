//! Every question of the conformance page of DNS.

use std::time::Duration;

use callboard_tests::binaries::workspace;
use callboard_tests::dns::question;
use serde_json::json;

use super::callee::Callee;
use super::meter::{Meter, Sheet};
use super::rows::{SIZES, Writer, guarded_node};
use super::verdict::{Costs, judge};

/// The questions of one round.
const QUESTIONS: usize = 20;

const WHOLE: &[(&str, &str)] = &[(
    "node: large service",
    "a response draws among all instances",
)];

/// The arguments of `dig` on the page.
fn lines() -> Vec<String> {
    let page = workspace().join("tests/expected/dns.md");
    let page = std::fs::read_to_string(page).expect("the page exists");
    let cells = page.lines().filter_map(|row| row.strip_prefix("| dig "));
    let lines = cells.filter_map(|rest| rest.split(" | ").next());
    lines.map(str::to_owned).collect()
}

fn costs(lines: &[String], size: usize) -> Costs {
    let node = guarded_node();
    let _callee = Callee::start(&node, size);
    let template = json!({
        "Name": "tpl-", "Template": {"Type": "name_prefix_match"},
        "Service": {"Service": "${name.suffix}"},
    });
    Writer::open(node.http).send("POST", "/v1/query", &template);

    let dns = node.dns();
    let mut sheet = Sheet::new(vec![Meter::of_node(&node)]);
    for line in lines {
        let mut words = line.split(' ').filter(|word| !word.starts_with('+'));
        let name = words.next().expect("a line has a name");
        let kind = words.next().unwrap_or("A").parse().expect("it is a type");
        let room = line.contains("+bufsize").then_some(4096);
        let asked = question(name, kind, room);

        let ask = || {
            let response = if line.contains("+tcp") {
                dns.tcp(&asked)
            } else {
                dns.udp(&asked)
            };
            response.expect("the node responds").len()
        };

        let is_about_web = name.to_lowercase().contains("web");
        let prefix = if is_about_web { "large service, " } else { "" };
        let case = format!("{prefix}{line}");
        sheet.sized(&case, || (0..QUESTIONS).map(|_| ask()).sum());
    }
    sheet.costs
}

#[test]
#[ignore = "takes minutes: cargo verify long growth"]
fn long_no_question_grows_faster_than_its_response() {
    let lines = lines();
    assert!(lines.len() > 30, "the page has few lines: {lines:?}");

    let costs = SIZES.map(|size| costs(&lines, size));
    judge(costs, WHOLE, Duration::from_millis(2));
}
