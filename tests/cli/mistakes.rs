//! What operators get wrong: each mistake has its exit code, says what is wrong and what to do, and
//! changes nothing.

use std::process::Command;

use callboard_tests::binaries;
use callboard_tests::process::Process;

use crate::run::{LONG, TIMEOUT};
use crate::shop::Shop;

/// The arguments, the exit code, and parts of the error and of the hint.
#[rustfmt::skip]
const MISTAKES: [(&str, i32, &str, &str); 28] = [
    ("servces list", 2, "unrecognized subcommand", "'services'"),
    ("services list -stauts critical", 2, "unexpected argument", "--status"),
    ("services list -o jsno", 2, "invalid value", "'json'"),
    ("services get wbe", 3, "no service \"wbe\"", "did you mean web?"),
    ("nodes get unheard-of", 3, "no node", "callboard nodes list"),
    ("checks get service:web1", 3, "no check", "did you mean service:web-1?"),
    ("checks pass web-1", 3, "Unknown check ID", "callboard checks list"),
    ("services drain web -yes", 3, "no instance \"web\"", "callboard services get web"),
    ("services deregister -id web", 3, "Unknown service ID", "callboard services get"),
    ("services drain web-2", 2, "no terminal to ask", "add -yes"),
    ("services maintenance db", 2, "2 nodes have an instance", "-node db1"),
    ("services maintenance web-1 -node db1", 3, "on that node", "-node n1"),
    ("services weight web-1 0", 2, "at least 1", "services maintenance"),
    ("services maintenance web-9 -disable", 3, "no instance \"web-9\"", "did you mean web-1?"),
    ("services drain consul -yes", 2, "stands for the servers", "callboard leave"),
    ("nodes remove n1 -yes", 5, "member of the cluster", "callboard leave"),
    ("services list -http-addr unix://$PWD/none", 6, "none", "start an agent"),
    ("services watch -token mistyped", 4, "ACL not found", "callboard doctor"),
    ("kv put -token anonymous app/limit 1", 4, "key:write", "-token-file"),
    ("services list -datacenter east", 1, "No path to datacenter", "catalog datacenters"),
    ("kv move app/ shop/", 3, "no key \"app/\"", "needs -recurse"),
    ("kv move -recurse app/ test/", 5, "test/limit exists", "kv diff app/limit test/limit"),
    ("kv move -recurse app/ shop", 2, "ends with a slash", "two directories"),
    ("kv move -recurse app/ app/old/", 2, "into itself", "another prefix"),
    ("init -server a=10.0.0.1 -server b=10.0.0.2", 2, "2 servers survive no more", "one, three or five"),
    ("init -server a=10.0.0.1 -server b=10.0.0.2 -server c=10.0.0.2", 2, "repeats", "a host of its own"),
    ("init .", 5, "exists", "name a new directory"),
    ("agent -dev -log-level err -http-port ${CONSUL_HTTP_ADDR#*:} -dns-port -1 -grpc-port -1 -server-port 0 -serf-lan-port 0",
     1, "binding", "ss -lntup"),
];

#[test]
fn each_mistake_has_a_code_a_reason_and_a_hint() {
    let shop = Shop::open();
    let state = || {
        shop.run("callboard kv export; callboard services list; callboard services get web; ls -A")
            .stdout
    };
    let before = state();
    let is_wrong = |(line, code, error, hint): (&str, i32, &str, &str)| {
        let found = shop.run(&format!("{TIMEOUT} callboard {line}"));
        let has = |start: &str, part: &str| {
            found
                .stderr
                .lines()
                .any(|line| line.to_lowercase().starts_with(start) && line.contains(part))
        };
        let is_right = found.code == code
            && found.stdout.is_empty()
            && has("error", error)
            && has("hint: ", hint);
        (!is_right).then(|| format!("{line}: {found:?}"))
    };
    let wrong: Vec<String> = MISTAKES.into_iter().filter_map(is_wrong).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(state(), before);
}

#[test]
fn an_edit_loses_neither_the_text_nor_the_write_of_another_client() {
    let shop = Shop::open();
    let found = shop
        .run("EDITOR='callboard kv put app/limit theirs; echo mine >' callboard kv edit app/limit");
    assert_eq!(found.code, 5, "{found:?}");
    let kept = found
        .stderr
        .split_once('@')
        .expect("the hint names the file")
        .1
        .trim();
    shop.check(
        &format!("callboard kv get app/limit; cat {kept}; ls -l {kept} | cut -c -10; rm {kept}"),
        &["theirs", "mine", "-rw-------"],
    );
    shop.check(
        "EDITOR='false >' callboard kv edit app/limit || echo $?; callboard kv get app/limit; ls",
        &["1", "theirs"],
    );
}

#[test]
fn an_edit_drops_only_the_line_break_that_the_editor_appends() {
    let shop = Shop::open();
    for (before, saved, stored) in [
        ("1", "2\n", "2"),
        ("1", "2\r\n", "2"),
        ("a\r\nb", "a\r\nc\r\n", "a\r\nc"),
        ("1\r\n", "2\r\n", "2\r\n"),
        ("1\r", "2\r\n", "2\r"),
    ] {
        drop(shop.node.http.put("/v1/kv/edited", before).ok());

        let edit = shop.run(&format!(
            "EDITOR='printf {saved:?} >' callboard kv edit edited"
        ));

        assert_eq!(edit.code, 0, "{edit:?}");
        assert_eq!(shop.node.http.get("/v1/kv/edited?raw").text(), stored);
    }
}

#[test]
fn a_locked_key_is_not_moved() {
    let shop = Shop::open();
    let session = shop.node.http.put("/v1/session/create", "").ok().json();
    let _ = shop
        .node
        .http
        .put(
            &format!(
                "/v1/kv/app/lock?acquire={}",
                session["ID"].as_str().expect("an id")
            ),
            "",
        )
        .ok();
    shop.check(
        "callboard kv move -recurse app/ shop/ || echo $?; callboard kv get -keys",
        &["5", "app/", "test/"],
    );
}

#[test]
fn a_file_without_an_end_is_refused() {
    let control = binaries::control();
    let sidecar = binaries::sidecar();
    for (program, line) in [
        (&control, "kv get -token-file /dev/zero key"),
        (&control, "validate -config-format hcl /dev/zero"),
        (&sidecar, "check --config /dev/zero"),
        (&sidecar, "check --upstream web --token-file /dev/zero"),
        (
            &sidecar,
            "check --pod --port 80 --bearer-token-file /dev/zero",
        ),
    ] {
        let mut process = Process::start(Command::new(program).args(line.split(' ')));
        assert!(!process.wait(LONG).success(), "{line}");
        let error = process.stderr();
        assert!(
            error.contains("/dev/zero") && error.contains("it is larger than"),
            "{line}: {error}"
        );
    }
}
