//! User events: an event reaches the nodes that match its filter, also those that were cut off
//! meanwhile.

use std::process::Command;
use std::thread;

use callboard_tests::member::{LONG, Member, bootstrapped, text, wait_for_leader};
use callboard_tests::network::Network;
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};

/// The events that a member lists, with their Lamport times.
fn listed(member: &Member) -> Vec<(String, u64)> {
    try_listed(member).expect("the member responds")
}

/// The same, or `None` when the member does not respond.
fn try_listed(member: &Member) -> Option<Vec<(String, u64)>> {
    let row = |event: &Value| {
        (
            text(&event["Name"]),
            event["LTime"].as_u64().expect("a time"),
        )
    };
    let events = member.get("/v1/event/list")?;
    Some(
        events
            .as_array()
            .expect("events are a list")
            .iter()
            .map(row)
            .collect(),
    )
}

/// Whether a member responds and lists an event.
fn has(member: &Member, name: &str) -> bool {
    try_listed(member).is_some_and(|events| events.iter().any(|(listed, _)| listed == name))
}

#[test]
fn an_event_is_listed_on_every_matching_node() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let one = bootstrapped("node1", dir.path());
    let two = Member::start("node2", dir.path(), &[]);
    let three = Member::start("node3", dir.path(), &[]);
    two.join(&one);
    three.join(&one);
    let all = [&one, &two, &three];
    for member in all {
        wait::until_true("all members", LONG, || member.members().len() == 3);
    }
    wait::until_true("the service to be registered", LONG, || {
        let service = br#"{"name": "web", "tags": ["v1"]}"#;
        two.http
            .request("PUT", "/v1/agent/service/register", service)
            .is_ok_and(|reply| reply.status == 200)
    });

    // Readers on every node wait on an empty list; one event wakes all of them once, with the event
    // in the response.
    let waiting: Vec<_> = all
        .map(|member| {
            let http = member.http;
            thread::spawn(move || http.get("/v1/event/list?index=1&wait=60s").ok())
        })
        .into();
    let fired = two.put("/v1/event/fire/deploy", b"payload");
    assert_eq!(fired["LTime"], 0);
    assert!(has(&two, "deploy"), "the sender lists the event at once");
    let mut seen = Vec::new();
    for waiter in waiting {
        let reply = waiter.join().expect("the thread ends without a panic");
        let heard = reply.json();
        assert_eq!(heard.as_array().map(Vec::len), Some(1), "{heard}");
        let event = &heard[0];
        assert_eq!(
            (&event["ID"], &event["Payload"]),
            (&fired["ID"], &json!("cGF5bG9hZA=="))
        );
        seen.push((event["LTime"].clone(), reply.index()));
    }
    seen.dedup();
    assert_eq!(
        seen.len(),
        1,
        "time and index are the same on all nodes: {seen:?}"
    );

    // Every node applies the filter itself: the service is registered on the second node only, and
    // the node filter matches the third.
    one.put("/v1/event/fire/for-web?service=web&tag=v1", b"");
    one.put("/v1/event/fire/for-three?node=3$", b"");
    one.put("/v1/event/fire/for-missing?service=web&tag=v2", b"");
    three.put("/v1/event/fire/for-all", b"");
    wait::until_true("the event of the service", LONG, || has(&two, "for-web"));
    wait::until_true("the event of the node", LONG, || has(&three, "for-three"));
    for member in all {
        wait::until_true("the event of all", LONG, || has(member, "for-all"));
        let names: Vec<String> = listed(member).into_iter().map(|(name, _)| name).collect();
        assert!(
            !names.contains(&"for-missing".to_owned()),
            "{}: {names:?}",
            member.name
        );
        assert_eq!(
            names.contains(&"for-web".to_owned()),
            member.name == "node2",
            "{}: {names:?}",
            member.name
        );
        assert_eq!(
            names.contains(&"for-three".to_owned()),
            member.name == "node3",
            "{}: {names:?}",
            member.name
        );
        // A node that received an event fires later ones with a higher Lamport time.
        let time = |name: &str| {
            listed(member)
                .into_iter()
                .find(|(listed, _)| listed == name)
                .expect("it is listed")
                .1
        };
        assert!(time("for-all") > time("deploy"));
    }
    let tagged = one.http.put("/v1/event/fire/x?tag=v1", b"");
    assert_eq!(
        (tagged.status, tagged.text().as_str()),
        (500, "Cannot provide tag filter without service filter")
    );
    let large = one.http.put("/v1/event/fire/x", [0; 512]);
    assert_eq!(large.status, 500, "{}", large.text());
}

#[test]
#[ignore = "needs root for network namespaces: cargo verify"]
fn members_receive_missed_events_after_a_network_partition() {
    let network = Network::make("events").expect("creating a network namespace succeeds");
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let control = binaries::control();
    let one = Member::at(
        &network.near,
        Command::new(&control),
        "node1",
        dir.path(),
        &["-bootstrap", "-server"],
        "{}",
    );
    wait_for_leader(&one);
    one.put("/v1/event/fire/alone", b"");
    let two = Member::at(
        &network.far,
        network.inside(&control),
        "node2",
        dir.path(),
        &[],
        "{}",
    );
    two.join(&one);
    for member in [&one, &two] {
        wait::until_true("both members", LONG, || member.members().len() == 2);
    }
    one.put("/v1/event/fire/before", b"");
    wait::until_true("both to list an event", LONG, || has(&two, "before"));

    network.cut().expect("cutting the network succeeds");
    let failed = ("node2".to_owned(), 4);
    wait::until_true("the other member to be marked as failed", LONG, || {
        one.members().contains(&failed)
    });
    one.put("/v1/event/fire/missed", b"");
    // The other node is running, and receives an event on its own side.
    let mut fire = network.inside(&control);
    fire.args([
        "event",
        "-http-addr",
        &two.http.address.to_string(),
        "-name",
        "from-afar",
    ]);
    let fired = fire.output().expect("starting the program succeeds");
    assert!(
        fired.status.success(),
        "{}",
        String::from_utf8_lossy(&fired.stderr)
    );
    network.restore().expect("restoring the network succeeds");

    wait::until_true("the event of this side", LONG, || has(&two, "missed"));
    wait::until_true("the event of the other side", LONG, || {
        has(&one, "from-afar")
    });
    let names = |member: &Member| {
        let mut names: Vec<String> = listed(member).into_iter().map(|(name, _)| name).collect();
        names.sort();
        names
    };
    assert_eq!(
        names(&one),
        ["alone", "before", "from-afar", "missed"],
        "each event once"
    );
    assert_eq!(
        names(&two),
        ["before", "from-afar", "missed"],
        "events from before the join are not delivered"
    );
}
