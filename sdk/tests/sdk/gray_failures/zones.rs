//! A zone is a preference: calls leave it while that helps, and only then. There are three zones.

use callboard::balance::Policy;

use super::queues::{Server, Site, exponential, steady};

type Change = fn(&mut Server);

const FAULTS: [(&str, Change); 4] = [
    ("slow", |server| server.work = || 20.0),
    ("hung", |server| server.work = || 1e6),
    ("fails half", |server| server.loss = 0.5),
    ("fails", |server| server.loss = 1.0),
];
const FLEETS: [&str; 3] = ["abc", "aabbcc", "aaaabbbbcccc"];

fn mend(server: &mut Server) {
    server.work = steady;
    server.loss = 0.0;
}

#[test]
fn calls_leave_a_broken_zone_and_return() {
    for (name, fault) in FAULTS {
        for servers in FLEETS {
            for (rate, limit) in [(30, 4.0), (300, 1.0)] {
                let mut site = Site::new(servers, "abc", &Policy::default());
                site.run(rate, 2);
                site.change("a", fault);
                let during = site.run(rate, 30);
                site.change("a", mend);
                site.run(30, 40);
                let after = site.run(rate, 10);

                assert!(
                    during.bad <= limit && during.crossed <= 39.0 && after.crossed <= 1.0,
                    "{name}, {servers} at {rate}: {during:.1?}, then {after:.1?}"
                );
            }
        }
    }
}

#[test]
fn a_caller_that_starts_in_a_broken_zone_finds_the_others() {
    for (name, fault) in FAULTS {
        let mut site = Site::new("aabbcc", "a", &Policy::default());
        site.change("a", fault);
        site.run(50, 15);
        let later = site.run(50, 30);
        assert!(later.bad <= 3.0, "{name}: {later:.1?}");
    }
}

#[test]
fn a_crowded_zone_gives_away_what_it_cannot_serve() {
    for servers in FLEETS {
        let mut site = Site::new(servers, "aaaabc", &Policy::default());
        site.change("abc", |server| server.has_one_worker = true);
        let tally = site.run(60 * servers.len() as u32, 60);
        assert!(
            tally.bad <= 2.0 && tally.crossed <= 40.0,
            "{servers}: {tally:.1?}"
        );
    }
}

#[test]
fn healthy_zones_keep_their_calls() {
    let loads: [(&str, Change); 5] = [
        ("steady", mend),
        ("exponential", |server| server.work = exponential),
        ("a slow route", |server| {
            server.work = || if fastrand::u8(..10) == 0 { 30.0 } else { 1.0 }
        }),
        ("a failing route", |server| server.loss = 0.05),
        ("queues", |server| server.has_one_worker = true),
    ];
    for (name, load) in loads {
        for servers in FLEETS {
            let mut site = Site::new(servers, "aabbcc", &Policy::default());
            site.change("abc", load);
            let tally = site.run(50 * servers.len() as u32, 30);

            // A single instance that works on slow requests cannot be told from a slow zone.
            let limit = if servers == "abc" { 20.0 } else { 5.0 };
            assert!(tally.crossed <= limit, "{name}, {servers}: {tally:.1?}");
        }
    }
}

#[test]
fn a_fault_of_all_zones_moves_few_calls() {
    for (name, fault) in FAULTS {
        let mut site = Site::new("aabbcc", "abc", &Policy::default());
        site.run(150, 2);
        site.change("abc", fault);
        let tally = site.run(150, 60);
        assert!(tally.crossed <= 25.0, "{name}: {tally:.1?}");
    }
}
