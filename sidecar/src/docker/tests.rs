//! Labels by example, on containers that a real engine has described.

use callboard_proto::definition::Probe;
use serde_json::{Value, json};
use tokio::time::{Duration, Instant};

use super::address::Addressing;
use super::follow::{Host, Known};
use super::instance::{Instance, Settings, Wanted};
use super::labels::MetaSource;

/// `tests/install/docker/recording.rs` has the containers, and records this file.
const RECORDED: &str = include_str!("recorded.jsonl");

/// What a recorded container asks for with these labels. A leading `$` makes one a variable.
fn wanted_with(service: &str, settings: &Settings, labels: &str) -> Wanted {
    let scene: Value = serde_json::from_str(RECORDED.lines().next().unwrap()).unwrap();
    let name = format!("/callboard-trial-{service}-1");
    let mut inspected = scene["inspected"].as_array().unwrap().iter();
    let mut container = inspected.find(|it| it["Name"] == name).unwrap().clone();

    let (variables, labels): (Vec<&str>, Vec<&str>) = labels
        .split_whitespace()
        .partition(|word| word.starts_with('$'));
    container["Config"]["Env"] = variables
        .iter()
        .map(|pair| pair.replace('$', "SERVICE_"))
        .collect();
    container["Config"]["Labels"] = json!({});
    for (key, value) in labels.iter().filter_map(|pair| pair.split_once('=')) {
        container["Config"]["Labels"][format!("SERVICE_{key}")] = value.into();
    }

    let now = Instant::now();
    let known = Known {
        container: serde_json::from_value(container).unwrap(),
        expires: now + Duration::from_secs(60),
    };
    let host = Host {
        containers: [(name, known)].into(),
        ..Host::default()
    };
    Wanted::on(&host, settings, now)
}

fn settings(addressing: Addressing) -> Settings {
    Settings {
        host_name: "h1".to_owned(),
        addressing,
        meta_from: MetaSource::All,
    }
}

fn wanted(service: &str, addressing: Addressing, labels: &str) -> Wanted {
    wanted_with(service, &settings(addressing), labels)
}

fn published(service: &str, labels: &str) -> Wanted {
    wanted(
        service,
        Addressing::Published("10.0.0.5".to_owned()),
        labels,
    )
}

fn only(mut wanted: Wanted) -> Instance {
    assert_eq!(wanted.instances.len(), 1, "{:?}", wanted.refused);
    wanted.instances.pop_first().unwrap().1.0
}

#[test]
fn each_labelled_port_becomes_an_instance() {
    for (container, labels, expected) in [
        ("web", "", ""),
        ("web", "$URL=a", ""),
        ("web", "NAME=a IGNORE=true", ""),
        ("web", "$NAME=a", "a:18080"),
        ("web", "$NAME=a NAME=b IGNORE=false", "b:18080"),
        ("web", "$80_NAME=a NAME=b", "a:18080"),
        ("web", "TAGS=a", "nginx:18080"),
        ("several", "80_NAME=a TAGS=b", "a:18081"),
        (
            "several",
            "NAME=a 81_IGNORE=1 9000_IGNORE=1",
            "a-443:18082 a-53:18053 a-80:18081",
        ),
        ("on-host", "8080_NAME=a", "a:8080"),
    ] {
        let wanted = published(container, labels);
        let instances = wanted.instances.values();
        let found: Vec<String> = instances
            .map(|(it, _)| format!("{}:{}", it.service, it.address.port))
            .collect();

        assert_eq!(found.join(" "), expected, "{labels}");
        assert!(wanted.refused.is_empty(), "{:?}", wanted.refused);
    }
}

#[test]
fn a_wrong_port_is_named_and_the_other_goes_on() {
    for (labels, reason) in [
        ("81_NAME=b", "at 10.0.0.5:18084 and at 10.0.0.5:18085"),
        ("9000_NAME=b", "port 9000 is not published at 10.0.0.5"),
        ("82_NAME=b", "port 82 is not published"),
        ("443_NAME=b ID=same", "the ID same is ambiguous"),
        ("443_CHECK_HTTP=health", "expected a path"),
        (
            "443_CHECK_INTERVAL=5",
            "SERVICE_443_CHECK_INTERVAL is \"5\"",
        ),
        ("443_CHECK_HTPP=/", "SERVICE_443_CHECK_HTPP is not a known"),
        ("443_CHECK_SCRIPT=true", "HEALTHCHECK"),
        ("443_CHECK_HTTP=/ 443_CHECK_TCP=true", "two checks"),
    ] {
        let wanted = published("several", &format!("80_NAME=a {labels}"));
        let (container, found) = wanted.refused.first().expect(labels);

        assert_eq!(container, "callboard-trial-several-1");
        assert!(found.contains(reason), "{found}");
        assert_eq!(only(wanted).service, "a");
    }
}

#[test]
fn other_labels_are_metadata_but_only_three_variables() {
    let labels = r"NAME=a TAGS=b\,c,,d $VERSION=2 $DB_PW=x $DB=db://u:x@h ROUTING_KEY=k";
    let instance = only(published("web", labels));

    assert_eq!(instance.id, "h1:callboard-trial-web-1:80");
    assert_eq!(instance.tags, ["b,c", "d"]);
    assert!(
        instance
            .meta
            .keys()
            .eq(["callboard-started", "routing_key", "version"])
    );
    assert_eq!(instance.withheld, ["SERVICE_DB", "SERVICE_DB_PW"]);
}

#[test]
fn metadata_can_come_from_labels_only() {
    let mut settings = settings(Addressing::Published("10.0.0.5".to_owned()));
    settings.meta_from = MetaSource::Labels;
    let instance = only(wanted_with(
        "web",
        &settings,
        "$NAME=a $TAGS=b $VERSION=2 ZONE=z",
    ));

    assert_eq!((&*instance.service, &*instance.tags[0]), ("a", "b"));
    assert!(instance.meta.keys().eq(["callboard-started", "zone"]));
    assert_eq!(instance.withheld, ["SERVICE_VERSION"]);
}

#[test]
fn only_a_udp_port_is_marked_as_one() {
    let is_marked = |labels| {
        only(published("several", labels))
            .meta
            .contains_key("callboard-udp")
    };
    assert!(is_marked("53_NAME=a"));
    assert!(!is_marked("80_NAME=a TAGS=udp"));
}

#[test]
fn a_check_goes_to_the_container_itself() {
    let network = Addressing::Network("callboard-trial_default".to_owned());
    let inner = only(wanted("several", network, "80_NAME=a")).address;
    assert_eq!(inner.port, 80);
    let probe = |container, labels| Some(only(published(container, labels)).check?.probe);

    let address = inner.to_string().into();
    assert_eq!(
        probe("several", "80_NAME=a"),
        Some(Probe::Tcp { address, tls: None })
    );
    let Some(Probe::Http(http)) = probe("several", "80_CHECK_HTTPS=/up CHECK_TCP=true") else {
        panic!("the check of the port is not used");
    };
    assert_eq!(*http.url, format!("https://{inner}/up"));

    assert_eq!(probe("several", "53_NAME=a"), None);
    assert_eq!(probe("web", "NAME=a"), None, "it has a HEALTHCHECK");
}

#[test]
fn a_container_outside_the_network_is_named_with_its_own() {
    let wanted = wanted("web", Addressing::Network("default".to_owned()), "NAME=a");
    let (_, reason) = wanted.refused.first().unwrap();
    assert!(reason.ends_with("[callboard-trial_default]"), "{reason}");
}
