//! A log that is cut or changed: the node names the place, and other servers repair it.
//!
//! `CALLBOARD_DAMAGE` is the number of rounds with three servers.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, thread};

use callboard_tests::http::Http;
use callboard_tests::member::{LONG, Member, bootstrapped, text, wait_for_leader};
use callboard_tests::port::with_fixed_ports;
use callboard_tests::process::Process;
use callboard_tests::stop::Stop;
use callboard_tests::{binaries, wait};

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| {
        text.parse()
            .unwrap_or_else(|_| panic!("{variable} must be a number"))
    })
}

#[test]
fn three_servers_lose_no_write_to_kills_and_damage() {
    let rounds = number("CALLBOARD_DAMAGE").unwrap_or(4);
    let seed = callboard_tests::seed::seed();
    let mut dice = fastrand::Rng::with_seed(seed);
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let flags = ["-server", "-bootstrap-expect", "3"];
    let settings = r#"{"autopilot": {"cleanup_dead_servers": false}}"#;
    let mut servers = [1, 2, 3].map(|n| {
        Member::configured(
            &format!("s{n}"),
            dir.path(),
            &with_fixed_ports(&flags),
            settings,
        )
    });
    servers[1..]
        .iter()
        .for_each(|server| server.join(&servers[0]));
    servers.iter().for_each(wait_for_leader);
    let mut acknowledged = Vec::new();
    for round in 0..rounds {
        let victim = dice.usize(..3);
        let killed = if round % 3 == 2 {
            vec![0, 1, 2]
        } else {
            vec![victim]
        };
        // All that the log has now is older than writes that this server goes on to acknowledge.
        let (file, used) = newest_segment(&dir.path().join(&servers[victim].name));
        acknowledged.extend(write_and_kill(
            &mut servers,
            &killed,
            round,
            dice.usize(5..15),
        ));
        let place = dice.usize(..used);
        let mut bytes = fs::read(&file).expect("the file exists");
        match round % 4 {
            0 => bytes[place] ^= 1 << dice.u8(..8),
            1 => bytes.truncate(place),
            2 => bytes[place..].fill(0),
            _ => bytes[place..]
                .iter_mut()
                .take(512)
                .for_each(|byte| *byte ^= dice.u8(1..)),
        }
        fs::write(&file, bytes).expect("writing the file succeeds");
        for at in &killed {
            servers[*at].restart();
        }
        let is_repaired = |log: &String| {
            log.contains("has been repaired") || log.contains("a checkpoint replaces")
        };
        let log = wait::within(LONG * 2, || {
            Some(servers[victim].process.stderr()).filter(is_repaired)
        });
        let log = log.unwrap_or_else(|| {
            panic!(
                "round {round}: no repair: {}",
                servers[victim].process.stderr()
            )
        });
        let names = |line: &str| {
            line.contains("the log is damaged") && line.contains(&*file.to_string_lossy())
        };
        assert!(
            log.lines().any(names),
            "round {round}: damage at byte {place} is not named: {log}"
        );
        for server in &servers {
            // A server responds from its own registry, once that is current.
            let keys = wait::until("the keys", LONG, || server.get("/v1/kv/?keys&consistent"));
            let keys: Vec<String> = keys
                .as_array()
                .expect("an array")
                .iter()
                .map(text)
                .collect();
            let lost: Vec<_> = acknowledged
                .iter()
                .filter(|key| keys.binary_search(key).is_err())
                .collect();
            assert!(
                lost.is_empty(),
                "round {round}: {} lacks {lost:?}",
                server.name
            );
        }
    }
    println!(
        "figure: {rounds} damaged logs named and repaired; {} writes acknowledged, none lost",
        acknowledged.len()
    );
}

/// Kills servers under a writer at each, when all have made some writes. Returns the acknowledged
/// keys.
fn write_and_kill(
    servers: &mut [Member; 3],
    killed: &[usize],
    round: u64,
    writes: usize,
) -> Vec<String> {
    let counts = <[AtomicUsize; 3]>::default();
    let stop = Stop::default();
    let write = |at: usize, http: Http| -> Vec<String> {
        let keys = (0..)
            .map(|n| format!("{round}/{at}/{n}"))
            .take_while(|_| !stop.is_set());
        let put = |key: &String| http.request("PUT", &format!("/v1/kv/{key}"), key.as_bytes());
        let acknowledged = keys.filter(|key| put(key).is_ok_and(|reply| reply.status == 200));
        acknowledged
            .inspect(|_| _ = counts[at].fetch_add(1, Ordering::AcqRel))
            .collect()
    };
    thread::scope(|scope| {
        let running = stop.guard();
        let writers = [0, 1, 2]
            .map(|at| (at, servers[at].http))
            .map(|(at, http)| scope.spawn(move || write(at, http)));
        let is_enough = || {
            counts
                .iter()
                .all(|count| count.load(Ordering::Acquire) >= writes)
                .then_some(())
        };
        let written = wait::within(LONG * 2, is_enough);
        for at in killed {
            servers[*at].process.kill();
        }
        drop(running);
        assert!(
            written.is_some(),
            "round {round}: the servers accept too few writes: {counts:?}"
        );
        writers
            .into_iter()
            .flat_map(|writer| writer.join().expect("the writer ends"))
            .collect()
    })
}

/// The newest file with records, and about where they end.
fn newest_segment(folder: &Path) -> (PathBuf, usize) {
    wait::until("a record in the log", LONG, || {
        let files = fs::read_dir(folder)
            .ok()?
            .filter_map(|file| Some(file.ok()?.path()));
        let file = files
            .filter(|file| file.extension().is_some_and(|ending| ending == "wal"))
            .max()?;
        let used = fs::read(&file).ok()?.iter().rposition(|byte| *byte != 0)?;
        Some((file, used))
    })
}

#[test]
fn a_single_server_refuses_a_damaged_log_until_it_is_truncated() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut server = bootstrapped("s", dir.path());
    let folder = dir.path().join("s");
    let truncate = || {
        let mut process = Process::start(
            Command::new(binaries::control())
                .args(["data-dir", "truncate", "-yes"])
                .arg(&folder),
        );
        process.wait(LONG).success()
    };
    server.put("/v1/kv/before", b"intact");
    server.put("/v1/kv/last", b"to be damaged");
    assert!(!truncate(), "the folder is in use");
    server.process.kill();
    let (file, _) = newest_segment(&folder);
    let mut bytes = fs::read(&file).expect("the file exists");
    let place = bytes
        .windows(7)
        .position(|window| window == b"damaged")
        .expect("the log has the value");
    bytes[place] ^= 1;
    fs::write(&file, bytes).expect("writing the file succeeds");
    let log = server.refused_restart();
    assert!(
        log.contains(&format!("{} is damaged at byte", file.display())),
        "{log}"
    );
    assert!(log.contains("data-dir truncate"), "{log}");
    assert!(truncate());
    server.restart();
    assert_eq!(server.http.get("/v1/kv/before?raw").ok().text(), "intact");
    assert_eq!(server.http.get("/v1/kv/last").status, 404);
}
