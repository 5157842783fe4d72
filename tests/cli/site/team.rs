//! People and pipelines change one site, from old and new copies.

use std::fs;
use std::process::Command;

use callboard_tests::needs;
use callboard_tests::process::succeed;

use super::{Cluster, HOSTS, service};

const APPLY: &str = "site apply";
const UNDOES: &str = "would undo changes that its author has not seen";

fn shell(cluster: &Cluster, copy: &str, script: &str) {
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).current_dir(cluster.copy(copy));
    for role in ["AUTHOR", "COMMITTER"] {
        shell.env(format!("GIT_{role}_NAME"), copy);
        shell.env(format!("GIT_{role}_EMAIL"), "test@example.com");
    }
    succeed(shell.env("GIT_CONFIG_GLOBAL", "/dev/null"));
}

#[test]
fn an_older_copy_removes_nothing_that_another_has_added() {
    let cluster = Cluster::start();
    cluster.save("one", &format!("{HOSTS}{}", service("web", &[])));
    cluster.check("one", APPLY, 0, "Applied revision 1");
    cluster.check("one", APPLY, 0, "Kept revision 1");
    shell(&cluster, "two", "cp -R ../one/. .");

    cluster.add("one", &service("db", &[]));
    cluster.check("one", APPLY, 0, "add db on h1");
    cluster.check("two", "site apply -yes", 5, "add db on h1");
    cluster.add("two", "version = 2\n");
    cluster.check("two", "site apply -yes", 5, UNDOES);
    cluster.check("two", "site apply -yes -seen 99", 5, UNDOES);

    // Once the change is in the file, by whatever way, nothing is lost.
    cluster.add("two", &service("db", &[]));
    cluster.check("two", APPLY, 0, "Applied revision 3");
    cluster.check("one", APPLY, 5, r#"version from unset to "2""#);

    // A file that came without its directory has no known history.
    let first = cluster.run("three", "site show -revision 1").stdout;
    cluster.save("three", &(first + "version = 3\n"));
    cluster.check("three", APPLY, 5, "does not descend");
    cluster.check("three", "site apply -seen 3", 2, "Remove db?");
    cluster.check("three", "site apply -seen 3 -yes", 0, "remove db from h1");
    cluster.check("three", "site show -history", 0, "add db on h1");
}

#[test]
#[ignore = "needs git: cargo verify"]
fn git_tells_what_a_person_or_a_pipeline_has_seen() {
    needs::program("git");
    let cluster = Cluster::start();
    let commit = |copy| shell(&cluster, copy, "git add site.toml; git commit -qm change");
    cluster.save("one", &format!("{HOSTS}{}", service("web", &[])));
    shell(&cluster, "one", "git init -q");
    commit("one");
    for copy in ["two", "pipeline"] {
        shell(&cluster, copy, "git clone -q ../one .");
    }
    cluster.check("pipeline", APPLY, 0, "Applied revision 1");

    // The pipeline skips a commit, and then runs an old job again.
    for line in ["version = 2\n", "env.A = 1\n"] {
        cluster.add("one", line);
        commit("one");
    }
    shell(&cluster, "pipeline", "git pull -q");
    cluster.check("pipeline", APPLY, 0, "Applied revision 2");
    shell(&cluster, "pipeline", "git checkout -q HEAD~2");
    cluster.check("pipeline", APPLY, 5, UNDOES);

    cluster.add("two", "weight = 2\n");
    cluster.check("two", APPLY, 5, UNDOES);
    shell(&cluster, "two", "git checkout -q .; git pull -q");
    let text = fs::read_to_string(cluster.copy("two").join("site.toml")).unwrap();
    cluster.save("two", &text.replace("= 2", "= 3").replace('\n', "\r\n"));
    cluster.check("two", APPLY, 0, "Applied revision 3");

    // That change is in no commit. A revert is meant, once its author has seen everything.
    shell(&cluster, "one", "git revert --no-edit HEAD");
    cluster.check("one", APPLY, 5, r#"version from "2" to "3""#);
    shell(&cluster, "two", "git checkout -q .");
    cluster.check("two", APPLY, 0, "Applied revision 4");
    cluster.check("one", APPLY, 0, r#"env.A from "1" to unset"#);
    cluster.check("two", APPLY, 5, UNDOES);
}

#[test]
fn of_changes_at_the_same_moment_none_is_lost() {
    const COPIES: [&str; 3] = ["one", "two", "pipeline"];
    let cluster = Cluster::start();
    cluster.save("first", &format!("{HOSTS}{}", service("db", &[])));
    cluster.check("first", APPLY, 0, "Applied revision 1");

    // Each takes the applied file and adds its service. One wins, and the others begin again.
    let mut waiting = Vec::from(COPIES);
    while !waiting.is_empty() {
        for copy in &waiting {
            cluster.save(copy, &cluster.run(copy, "site show").stdout);
            cluster.check(copy, APPLY, 0, "Kept");
            cluster.add(copy, &service(copy, &["db"]));
        }

        let start = |copy: &&str| cluster.command(copy, "site apply -yes").spawn().unwrap();
        let running: Vec<_> = waiting.iter().map(start).collect();
        let codes = running.into_iter().map(|mut it| it.wait().unwrap().code());
        let mut codes: Vec<_> = codes.flatten().collect();
        waiting.remove(codes.iter().position(|code| *code == 0).unwrap());
        codes.retain(|code| *code != 5);
        assert_eq!(codes, [0]);
    }

    for copy in COPIES {
        cluster.check(copy, "site show", 0, &format!("[services.{copy}]"));
        cluster.check(copy, &format!("intention check {copy} db"), 0, "Allowed");
    }
}

#[test]
fn a_directory_of_rules_keeps_the_intentions_of_the_site() {
    let cluster = Cluster::start();
    cluster.save(
        "own",
        &format!("{HOSTS}{}", service("web", &["db", "cache"])),
    );
    cluster.check("own", APPLY, 0, "allow web to call db");
    cluster.check("own", "intention create -allow job cache", 0, "Created");

    let entry = r#"{"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "admin", "Action": "allow"}]}"#;
    fs::write(cluster.copy("own/rules").join("db.json"), entry).unwrap();
    cluster.check("own", "config apply -prune rules", 0, "2 to change");
    cluster.check(
        "own",
        "config apply -prune -dry-run rules",
        0,
        "0 to change",
    );
    for (pair, code) in [
        ("web db", 0),
        ("admin db", 0),
        ("web cache", 0),
        ("job cache", 2),
    ] {
        cluster.check("own", &format!("intention check {pair}"), code, "");
    }
}
