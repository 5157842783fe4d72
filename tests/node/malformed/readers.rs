//! The readers of what users write: configuration, definitions, policies, config entries, prepared
//! queries and filters.
//!
//! Valid texts with random changes are read or refused, without a panic, and ten times the size
//! does not take much more than ten times the time. The seed is in the message of a failure;
//! `CALLBOARD_SEED` sets it.

use std::panic::catch_unwind;
use std::time::Duration;

use callboard_proto::acl::RuleSet;
use callboard_proto::api::agent::ServiceRequest;
use callboard_proto::api::decode::{Unknown, from_slice};
use callboard_proto::config_entry::ConfigEntry;
use callboard_proto::filter::Expression;
use callboard_proto::prepared::QueryDefinition;
use callboard_proto::{NodeName, hcl};

/// Changed texts for each reader.
const ROUNDS: usize = 4000;

/// A reader; returns whether it accepts the text.
type Read = fn(&str) -> bool;

/// Returns a text with a number of elements.
type Long = fn(usize) -> String;

/// The readers, each with a valid text.
const READERS: [(&str, Read, &str, Long); 6] = [
    (
        "configuration",
        |text| hcl::parse(text).is_ok(),
        "node_name = \"n\"\nports { http = 8500 }\nservice { name = \"web\" tags = [\"a\", \"b\"] \
         }\nx = <<END\n a\nEND\n",
        |count| "service { name = \"web\" port = 80 }\n".repeat(count),
    ),
    (
        "service definition",
        |text| {
            let request: Result<ServiceRequest, _> = from_slice(text.as_bytes(), Unknown::Refuse);
            let node = NodeName::parse("n").expect("a valid name");
            request.is_ok_and(|request| request.validate(&node).is_ok())
        },
        r#"{"Name": "web", "Port": 80, "Tags": ["a"], "Meta": {"k": "v"}, "Check": {"HTTP": "http://a:1/", "Interval": "10s"}}"#,
        |count| {
            format!(
                r#"{{"Name": "web", "Port": 80, "Kind": "connect-proxy", "Proxy": {{"DestinationServiceName": "a", "Config": {{"list": [{}]}}}}}}"#,
                numbers(count)
            )
        },
    ),
    (
        "policy",
        |text| RuleSet::read(text).is_ok(),
        "key_prefix \"a/\" { policy = \"write\" }\noperator = \"read\"\nservice \"web\" { policy \
         = \"read\" intentions = \"deny\" }",
        |count| {
            (0..count.min(4000))
                .map(|number| format!("key \"{number}\" {{ policy = \"read\" }}\n"))
                .collect()
        },
    ),
    (
        "config entry",
        |text| ConfigEntry::parse(text.as_bytes()).is_ok(),
        r#"{"Kind": "service-router", "Name": "web", "Routes": [{"Match": {"HTTP": {"PathPrefix": "/a"}}, "Destination": {"Service": "b"}}]}"#,
        |count| {
            format!(
                r#"{{"Kind": "proxy-defaults", "Name": "global", "Config": {{"list": [{}]}}}}"#,
                numbers(count)
            )
        },
    ),
    (
        "prepared query",
        |text| {
            let query: Result<QueryDefinition, _> = from_slice(text.as_bytes(), Unknown::Ignore);
            query.is_ok_and(|query| query.validate().is_ok())
        },
        r#"{"Name": "q", "Service": {"Service": "web", "Tags": ["a"], "Failover": {"Datacenters": ["dc1"]}}, "DNS": {"TTL": "10s"}}"#,
        |count| {
            format!(
                r#"{{"Name": "q", "Service": {{"Service": "web", "IgnoreCheckIDs": [{}]}}}}"#,
                texts(count)
            )
        },
    ),
    (
        "filter",
        |text| Expression::parse(text).is_ok(),
        r#"Service.Meta.version == "1" and not ("a" in Service.Tags or Node.Node matches "^n")"#,
        |count| vec!["a == 1"; count.min(700)].join(" or "),
    ),
];

fn numbers(count: usize) -> String {
    vec!["7"; count].join(",")
}

fn texts(count: usize) -> String {
    vec![r#""x""#; count].join(",")
}

/// Changes a few characters: deletes, repeats or replaces a piece.
fn changed(text: &str, random: &mut fastrand::Rng) -> String {
    const PIECES: [&str; 16] = [
        "{",
        "}",
        "[",
        "]",
        "\"",
        "\\",
        ",",
        "=",
        "\0",
        "é",
        "\u{feff}",
        "${",
        "<<A\n",
        "-",
        "99999999999999999999",
        "null",
    ];
    let mut letters: Vec<char> = text.chars().collect();
    for _ in 0..random.usize(1..5) {
        let from = random.usize(0..letters.len().max(1)).min(letters.len());
        let to = (from + random.usize(0..8)).min(letters.len());
        match random.u8(0..3) {
            0 => drop(letters.drain(from..to)),
            1 => {
                let piece: Vec<char> = letters[from..to].to_vec();
                letters.splice(from..from, piece.repeat(random.usize(1..40)));
            }
            _ => drop(letters.splice(from..to, random.choice(PIECES).unwrap_or_default().chars())),
        }
    }
    letters.into_iter().collect()
}

/// The time that this thread has run. Other programs on the machine do not change it.
fn processor_time() -> Duration {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat")
        .expect("the kernel counts the time of threads");
    let nanoseconds = text
        .split(' ')
        .next()
        .and_then(|number| number.parse().ok());
    Duration::from_nanos(nanoseconds.expect("the first number is the time"))
}

#[test]
fn changed_texts_are_read_or_refused() {
    let seed = callboard_tests::seed::seed();
    let mut random = fastrand::Rng::with_seed(seed);
    for (name, read, valid, _) in READERS {
        assert!(read(valid), "{name}: the unchanged text is valid");
        let mut refused = 0;
        for _ in 0..ROUNDS {
            let text = changed(valid, &mut random);
            match catch_unwind(|| read(&text)) {
                Ok(accepted) => refused += usize::from(!accepted),
                Err(_) => panic!("{name}: panicked with CALLBOARD_SEED={seed} at {text:?}"),
            }
        }
        assert!(
            refused > 0 && refused < ROUNDS,
            "{name}: {refused} of {ROUNDS} refused with CALLBOARD_SEED={seed}"
        );
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
fn ten_times_the_size_takes_about_ten_times_the_time() {
    for (name, read, _, make) in READERS {
        // The counter has steps of some milliseconds, so many runs are measured together.
        let time = |text: &str, runs: usize| {
            let begin = processor_time();
            for _ in 0..runs {
                assert!(
                    read(text),
                    "{name}: a text of {} bytes is valid",
                    text.len()
                );
            }
            processor_time() - begin
        };
        // Filters are short, so that their usual size is smaller.
        let count = if name == "filter" { 70 } else { 400 };
        let usual = time(&make(count), 200);
        let longer = time(&make(count * 10), 20);
        // Both read as much text. If the time were quadratic, the longer ones would take ten times
        // as long.
        let limit = usual * 3 + Duration::from_millis(20);
        assert!(
            longer <= limit,
            "{name}: {usual:?} for 200 texts, and {longer:?} for 20 of ten times the size"
        );
    }
}
