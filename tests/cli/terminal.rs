//! What is different on a terminal: questions, colour and width. The program `script` provides one.

use std::io::Write as _;

use callboard_tests::process::Process;
use callboard_tests::{needs, wait};

use crate::run::LONG;
use crate::shop::Shop;

/// Runs a line on a terminal of 60 columns, types the keys once it has printed `after`, and returns
/// exit code and screen.
fn on_terminal(shop: &Shop, line: &str, after: &str, keys: &str) -> (Option<i32>, String) {
    let mut command = shop.shell(r#"exec script -qec "stty cols 60; $LINE" /dev/null"#);
    let (mut process, mut input) =
        Process::with_input(command.env("LINE", line).env("TERM", "xterm"));
    wait::until_true(after, LONG, || process.stdout().contains(after));
    input
        .write_all(keys.as_bytes())
        .expect("the terminal takes input");
    (process.wait(LONG).code(), process.stdout())
}

#[test]
#[ignore = "needs script: cargo verify"]
fn what_cannot_be_undone_is_asked_first() {
    needs::program("script");
    let shop = Shop::open();
    let answer = |line: &str, keys| {
        on_terminal(
            &shop,
            &format!("echo ready; callboard {line}"),
            "ready",
            keys,
        )
    };
    for (line, question) in [
        ("kv delete -recurse", "Delete ALL keys? [y/N]"),
        (
            "acl policy delete -name shop",
            "Delete the policy shop? [y/N]",
        ),
        (
            "services drain web-2",
            "Drain and deregister web-2 on n1? [y/N]",
        ),
    ] {
        let (code, screen) = answer(line, "\n");
        assert!(
            code == Some(1) && screen.contains(question) && screen.contains("nothing was changed"),
            "{screen}"
        );
    }
    shop.check(
        "callboard kv get -keys; callboard services get web -status critical -o name",
        &["app/", "test/", "web-2"],
    );
    for (line, keys) in [
        ("kv delete app/limit", "y\n"),
        ("kv delete -yes app/db/host", ""),
        ("consul kv delete test/limit", ""),
    ] {
        let (code, screen) = answer(line, keys);
        assert_eq!(
            (code, screen.contains("[y/N]")),
            (Some(0), !keys.is_empty()),
            "{screen}"
        );
    }
    shop.check("callboard kv get -keys", &[]);
}

#[test]
#[ignore = "needs script: cargo verify"]
fn tables_have_colour_and_fit() {
    needs::program("script");
    let shop = Shop::open();
    let screen = |line: &str| on_terminal(&shop, line, "", "").1;
    assert!(screen("callboard services get web").contains("\u{1b}[31mcritical"));
    let plain = screen("NO_COLOR=1 callboard services get web");
    assert!(
        !plain.contains('\u{1b}') && plain.lines().all(|line| line.chars().count() <= 60),
        "{plain}"
    );
    assert!(screen("callboard services get web -o wide").contains("service:web-2: disk full"));
    let agent = "exec callboard agent -dev -http-port 0 -dns-port 0 -grpc-port -1 -server-port 0 \
                 -serf-lan-port 0";
    let (code, welcome) = on_terminal(&shop, agent, "web.service.consul", "\u{3}");
    assert!(
        code == Some(0) && welcome.contains("Console  http://127.0.0.1:"),
        "{welcome}"
    );
}
