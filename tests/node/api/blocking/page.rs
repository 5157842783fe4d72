//! Makes the conformance page on blocking queries: which kinds of change end a query on each
//! endpoint.
//!
//! Each write is sent twice; the second one changes nothing and must not end any query.

use std::collections::BTreeSet;

use callboard_tests::conformance::Section;
use callboard_tests::description;
use callboard_tests::node::MANAGEMENT;
use serde_json::{Map, Value};

use super::model::Source;
use super::writes::Write;
use super::{COVERED_ELSEWHERE, Effect, World, one_writer};

/// A kind of change: its name on the page, and writes that each change data.
type Change = (&'static str, &'static [Write]);

/// In this order, each change finds the objects that it needs. `World::new` has written initial
/// data.
const CHANGES: &[Change] = &[
    (
        "new node",
        &[
            Write::Node {
                node: 0,
                address: 1,
            },
            Write::Node {
                node: 1,
                address: 2,
            },
        ],
    ),
    (
        "node address",
        &[
            Write::Node {
                node: 0,
                address: 2,
            },
            Write::Node {
                node: 1,
                address: 3,
            },
        ],
    ),
    (
        "new instance",
        &[
            Write::Instance {
                node: 0,
                service: 0,
                port: 1,
            },
            Write::Instance {
                node: 1,
                service: 0,
                port: 1,
            },
            Write::Instance {
                node: 0,
                service: 1,
                port: 1,
            },
            Write::Instance {
                node: 1,
                service: 1,
                port: 1,
            },
        ],
    ),
    (
        "instance port",
        &[
            Write::Instance {
                node: 0,
                service: 0,
                port: 2,
            },
            Write::Instance {
                node: 1,
                service: 1,
                port: 2,
            },
        ],
    ),
    (
        "new instance check",
        &[
            Write::Check {
                node: 0,
                of: Some(0),
                status: 0,
            },
            Write::Check {
                node: 1,
                of: Some(1),
                status: 0,
            },
        ],
    ),
    (
        "instance check status",
        &[
            Write::Check {
                node: 0,
                of: Some(0),
                status: 2,
            },
            Write::Check {
                node: 1,
                of: Some(1),
                status: 2,
            },
        ],
    ),
    (
        "new node check",
        &[
            Write::Check {
                node: 0,
                of: None,
                status: 0,
            },
            Write::Check {
                node: 1,
                of: None,
                status: 0,
            },
        ],
    ),
    (
        "node coordinate",
        &[
            Write::Coordinate { node: 0, x: 1 },
            Write::Coordinate { node: 1, x: 1 },
        ],
    ),
    ("new session", &[Write::Session { node: 0 }]),
    (
        "key",
        &[
            Write::Key { key: 0, value: 2 },
            Write::Key { key: 1, value: 2 },
        ],
    ),
    ("keys in a transaction", &[Write::Txn { value: 1 }]),
    (
        "deleted key",
        &[Write::DropKey { key: 0 }, Write::DropKey { key: 1 }],
    ),
    (
        "new prepared query",
        &[Write::Query {
            name: 0,
            service: 0,
        }],
    ),
    (
        "service-defaults",
        &[
            Write::Defaults {
                service: 0,
                protocol: 0,
            },
            Write::Defaults {
                service: 0,
                protocol: 1,
            },
            Write::Defaults {
                service: 1,
                protocol: 0,
            },
        ],
    ),
    (
        "deleted service-defaults",
        &[
            Write::DropDefaults { service: 0 },
            Write::DropDefaults { service: 1 },
        ],
    ),
    (
        "intention",
        &[
            Write::Intention {
                source: 0,
                action: 1,
            },
            Write::Intention {
                source: 1,
                action: 0,
            },
        ],
    ),
    (
        "deleted intention",
        &[
            Write::DropIntention { source: 1 },
            Write::DropIntention { source: 0 },
        ],
    ),
    (
        "gateway services",
        &[Write::Gateway { service: 1 }, Write::Gateway { service: 0 }],
    ),
    ("CA keys", &[Write::CaKeys { keys: 1 }]),
    ("policy", &[Write::Policy { rules: 1 }]),
    ("role", &[Write::Role { description: 1 }]),
    ("deleted role", &[Write::DropRole]),
    ("new token", &[Write::Token]),
    ("auth method", &[Write::Method { description: 1 }]),
    ("binding rule", &[Write::Rule { description: 1 }]),
    (
        "deregistered instance",
        &[
            Write::DropInstance {
                node: 0,
                service: 0,
            },
            Write::DropInstance {
                node: 1,
                service: 0,
            },
            Write::DropInstance {
                node: 1,
                service: 1,
            },
        ],
    ),
    (
        "deregistered node",
        &[Write::DropNode { node: 0 }, Write::DropNode { node: 1 }],
    ),
];

/// Whether the same write creates a second object.
fn creates_another(write: Write) -> bool {
    matches!(write, Write::Session { .. } | Write::Token)
}

#[test]
#[ignore = "slow: cargo verify"]
fn each_kind_of_change_ends_the_queries_that_depend_on_it() {
    let mut world = World::new(true);
    let paths = description::paths(&world.node.http, Some(MANAGEMENT));
    let history: Vec<Write> = CHANGES
        .iter()
        .flat_map(|(_, writes)| writes.iter())
        .flat_map(|write| std::iter::repeat_n(*write, if creates_another(*write) { 1 } else { 2 }))
        .collect();
    let mut effects = one_writer(&mut world, &history, "the page's history").into_iter();
    let mut by_change: Vec<(&str, Effect)> = Vec::new();
    for (name, writes) in CHANGES {
        let mut all = Effect::default();
        for write in *writes {
            let first = effects.next().expect("one effect for each write");
            assert!(!first.woken.is_empty(), "{write:?} ends no query");
            all.woken.extend(first.woken);
            all.index_only.extend(first.index_only);
            if !creates_another(*write) {
                let again = effects.next().expect("one effect for each write");
                let none = BTreeSet::new();
                assert_eq!(
                    (&again.woken, &again.index_only),
                    (&none, &none),
                    "{write:?} for the second time"
                );
            }
        }
        by_change.push((*name, all));
    }
    assert_eq!(
        effects.next().map(|effect| effect.woken.len()),
        None,
        "an effect without a write"
    );
    write_page(&world.supported(), &paths, &by_change);
}

fn write_page(
    endpoints: &[(&str, Source)],
    paths: &Map<String, Value>,
    by_change: &[(&str, Effect)],
) {
    let names: Vec<&str> = by_change.iter().map(|(name, _)| *name).collect();
    let mut page = Section::new(
        "waiting",
        "Changes that end a blocking query",
        &[
            "Operation",
            "Request",
            "Query ends after",
            "Only the index rises after",
        ],
    )
    .about(&format!(
        "The test makes {} kinds of change while a query waits on each endpoint: {}. A change \
         that a row does not name did not end the query. Writing the same data again ended no \
         query, and no response changed without its index. Only the index rises if the response \
         stays the same. As in Consul, a query for the names of all services or for the keys below \
         a prefix ends then too, and a wait on a prefix without keys ends with a change below the \
         part of it that other keys share.",
        by_change.len(),
        names.join(", ")
    ));
    let of = |place: usize, which: fn(&Effect) -> &BTreeSet<usize>| {
        let named = by_change
            .iter()
            .filter(|(_, effect)| which(effect).contains(&place))
            .map(|(name, _)| *name);
        let named = named.collect::<Vec<_>>().join(", ");
        if named.is_empty() {
            "nothing".to_owned()
        } else {
            named
        }
    };
    for (place, (path, source)) in endpoints.iter().enumerate() {
        let operation =
            description::template(paths, path).expect("the API description has the path");
        let woken = of(place, |effect| &effect.woken);
        let never = source.is_never_created() || matches!(source, Source::Other | Source::OwnToken);
        assert_eq!(
            woken == "nothing",
            never,
            "{path}: the query ends after {woken}"
        );
        page.row([
            format!("GET {operation}"),
            (*path).to_owned(),
            woken,
            of(place, |effect| &effect.index_only),
        ]);
    }
    page.hold();
    let mut page = Section::new("waiting", "Covered by other tests", &["Operation", "Test"]);
    for (operation, place) in &COVERED_ELSEWHERE {
        page.row([format!("GET {operation}"), (*place).to_owned()]);
    }
    page.hold();
}
