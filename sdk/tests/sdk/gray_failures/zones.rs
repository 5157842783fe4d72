//! A zone is a preference: calls leave it while that helps, and only then. There are three zones.

use callboard::balance::Policy;

use super::queues::{Server, Site, Tally, exponential, steady};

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

/// Breaks a zone for 30 s, and mends it. Returns the calls meanwhile, and those when it should be in
/// use again.
fn incident(servers: &str, fault: Change, rate: u32, round: u64) -> (Tally, Tally) {
    let mut site = Site::in_round(round, servers, "abc", &Policy::default());
    site.run(rate, 2);

    site.change("a", fault);
    let during = site.run(rate, 30);

    // The last ejection may last 30 s, and the zone's weight then recovers in as much.
    site.change("a", mend);
    site.run(30, 60);
    (during, site.run(rate, 10))
}

#[test]
#[ignore = "slow: cargo verify"]
fn calls_leave_a_broken_zone_and_return() {
    for (name, fault) in FAULTS {
        for servers in FLEETS {
            // With few calls, one incident is too much a matter of chance.
            for (rate, rounds, limit) in [(30, 16, 4.0), (300, 2, 1.0)] {
                let incidents = (0..rounds).map(|round| incident(servers, fault, rate, round));
                let (during, after): (Vec<_>, Vec<_>) = incidents.unzip();
                let during = Tally::mean(&during);
                let after = Tally::mean(&after);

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
#[ignore = "slow: cargo verify"]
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
            // A small fleet gets fewer calls, so it has more rounds.
            let rounds = (0..24 / servers.len() as u64).map(|round| {
                let mut site = Site::in_round(round, servers, "aabbcc", &Policy::default());
                site.change("abc", load);
                site.run(50 * servers.len() as u32, 30)
            });
            let tally = Tally::mean(&rounds.collect::<Vec<_>>());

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
