//! Locks and a semaphore with the defaults of `consul lock`, held on both sides while the move
//! changes its course.

use std::fs;
use std::thread;
use std::time::Duration;

use callboard_tests::wait;
use serde_json::json;
use tempfile::NamedTempFile;

use super::stage::{Host, LIMIT, Stage};
use super::{host, stage};
use crate::shell::Session;

/// More than Consul's lock delay of 15 s.
const LONG: Duration = Duration::from_secs(17);
const SLOTS: &str = "-n 2 slots";

/// A file in which each holder notes when its work begins and ends.
struct Journal(NamedTempFile);

impl Journal {
    /// The command that holds a lock or a slot until it is lost. Its work takes a second to stop.
    fn command(&self, subject: &str) -> String {
        let file = self.0.path().display();
        format!(
            r#"consul lock {subject} 'stop() {{ sleep 1; echo "end {subject}" >>{file}; exit; }}
            trap stop TERM; echo "begin {subject}" >>{file}; echo held
            while test -e {file}; do sleep 0.3; done'"#
        )
    }

    fn hold(&self, host: &Host, subject: &str) -> Session {
        let holder = host.shell(&format!("exec {}", self.command(subject)));
        assert_eq!(holder.0.line(LIMIT), "held");
        holder
    }

    /// Waits for a lock or a slot, and tries again after each error.
    fn contend(&self, host: &Host, subject: &str) -> Session {
        let command = self.command(subject);
        host.shell(&format!("while :; do {command} || :; sleep 1; done"))
    }

    /// The highest number of holders that have worked at once.
    fn peak(&self, subject: &str) -> usize {
        let mut working = 0;
        let mut peak = 0;
        let text = fs::read_to_string(self.0.path()).expect("the file exists");
        for line in text.lines() {
            match line.strip_suffix(subject) {
                Some("begin ") => working += 1,
                Some("end ") => working -= 1,
                _ => {}
            }
            peak = peak.max(working);
        }
        peak
    }
}

/// A host of each side. Each holds a lock of its own, and one of two slots.
struct Holders {
    stage: Stage,
    _bridge: Session,
    journal: Journal,
    moved: Host,
    staying: Host,
    of_moved: [Session; 2],
    of_staying: [Session; 2],
}

impl Holders {
    fn start() -> Holders {
        let stage = stage();
        let [mut moved, staying] = [1, 2].map(|port| host(&stage, port));
        let bridge = stage.start(&stage.callboard, "callboard bridge consul", "");
        stage.bridge("status");
        stage.replace(&mut moved, Some("consul leave"), "callboard agent");
        stage.until_moves_end();
        stage.bridge("status");

        let journal = Journal(NamedTempFile::new().expect("a file can be made"));
        Holders {
            of_moved: ["locks/h1", SLOTS].map(|subject| journal.hold(&moved, subject)),
            of_staying: ["locks/h2", SLOTS].map(|subject| journal.hold(&staying, subject)),
            stage,
            _bridge: bridge,
            journal,
            moved,
            staying,
        }
    }

    fn outlast_lock_delay(&mut self) {
        thread::sleep(LONG);
        assert_hold(&mut self.of_moved);
        assert_hold(&mut self.of_staying);
    }
}

#[track_caller]
fn assert_hold(holders: &mut [Session]) {
    for Session(holder) in holders {
        assert!(holder.is_alive(), "{}{}", holder.stdout(), holder.stderr());
    }
}

#[test]
#[ignore = "cargo verify long bridge"]
fn long_locks_and_a_semaphore_on_both_sides_outlast_the_cutover() {
    let mut holders = Holders::start();
    holders.outlast_lock_delay();
    holders.stage.bridge("cutover");
    holders.outlast_lock_delay();

    for side in holders.stage.sides() {
        let session = side.put_json("/v1/session/create", &json!({})).json();
        let id = session["ID"].as_str().expect("a session has an id");
        for key in ["h1", "h2"] {
            let taken = side.put(&format!("/v1/kv/locks/{key}/.lock?acquire={id}"), "");
            assert_eq!(taken.json(), false, "{key}");
        }
    }
}

#[test]
#[ignore = "cargo verify long bridge"]
fn long_an_abort_stops_the_holders_of_a_moved_host_before_others_follow() {
    let mut holders = Holders::start();
    let Holders {
        journal,
        moved,
        staying,
        ..
    } = &holders;
    let heirs = ["locks/h1", SLOTS].map(|subject| journal.contend(staying, subject));
    let left_behind = ["locks/h2", SLOTS].map(|subject| journal.contend(moved, subject));
    // With services, the host would hold up the abort.
    for service in ["web", "job", "idle"] {
        let path = format!("/v1/agent/service/deregister/{service}");
        _ = moved.http.put(&path, "").ok();
    }
    holders.outlast_lock_delay();

    let stage = &holders.stage;
    let mut abort = stage.start(&stage.callboard, "callboard bridge abort", "");
    assert!(abort.0.wait(LIMIT).success(), "{}", abort.0.stderr());
    for heir in &heirs {
        assert_eq!(heir.0.line(LIMIT), "held");
    }
    thread::sleep(LONG);

    let peaks = ["locks/h1", "locks/h2", SLOTS].map(|subject| holders.journal.peak(subject));
    assert_eq!(peaks, [1, 1, 2]);
    assert_hold(&mut holders.of_staying);
    for Session(holder) in &mut holders.of_moved {
        assert!(!holder.is_alive(), "{}", holder.stdout());
    }
    for Session(contender) in &left_behind {
        wait::until_true("the refusal", LIMIT, || {
            contender.stderr().contains("locks belong to Consul")
        });
    }

    let said = abort.0.stderr();
    for line in [
        "h1 loses the lock locks/h1/.lock",
        "h1 loses its place in the semaphore slots",
    ] {
        assert!(said.contains(line) && !said.contains("h2"), "{said}");
    }
}
