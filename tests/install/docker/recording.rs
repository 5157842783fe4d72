//! Records what the engine sends, for the quick tests of `callboard-sidecar docker`.

use callboard_tests::binaries::workspace;
use serde_json::Value;

use super::engine::Engine;

const FILE: &str = "sidecar/src/docker/recorded.jsonl";

const CONTAINERS: &str = r#"x-idle: &idle {image: nginx, command: sleep 3600}
services:
  web:
    <<: *idle
    ports: ["18080:80"]
    labels: {SERVICE_NAME: web, SERVICE_TAGS: "v1,blue"}
    healthcheck: {test: test -e /tmp/well, interval: 2s, start_period: 1h}
  several:
    <<: *idle
    ports: ["18081:80", "18082:443", "18053:53/udp", "127.0.0.1:18083:9000", "18084:81", "18085:81"]
    labels: {SERVICE_81_NAME: twice}
  on-host: {<<: *idle, network_mode: host}
"#;

/// Prints a line for each scene: its events, and the responses after them.
const SCENES: &str = r#"
get() { curl -fsS --globoff --unix-socket /var/run/docker.sock "http://engine$1"; }
since=$(date +%s.%N)
scene() {
  eval "$2" &> /dev/null
  until=$(date +%s.%N)
  get "/events?since=$since&until=$until" | jq -s 'map(select(.Action | test("^exec_") | not))' > events
  since=$until
  get /containers/json > list
  for id in $(jq -r '.[].Id' list); do get /containers/$id/json; done > inspected
  get /info | jq -c --arg name $1 --slurpfile events events --slurpfile list list --slurpfile inspected inspected '{
    scene: $name, info: {ID, Name, ServerVersion}, events: $events[0], list: ($list[0] | map({Id, Names, State})),
    inspected: ($inspected | map({Id, Name, State, Config, NetworkSettings}))
  } | del(.. | objects | .["com.docker.compose.project.config_files", "com.docker.compose.project.working_dir"])'
}
web=callboard-trial-web-1
scene started 'docker compose up --detach'
scene healthy 'docker exec $web touch /tmp/well; docker compose up --wait'
scene reloaded 'docker compose kill several on-host; docker kill --signal HUP $web'
scene paused 'docker pause $web'
scene resumed 'docker unpause $web; until docker ps | grep -F "(healthy)"; do sleep 1; done'
scene stopping 'docker kill --signal QUIT $web'
scene restarted 'docker restart -t 0 $web; docker compose up --wait web'
scene ended 'docker stop -t 0 $web'
"#;

#[test]
#[ignore = "needs a Docker engine: cargo verify long docker"]
fn long_the_engine_sends_what_the_quick_tests_replay() {
    let engine = Engine::open();
    engine.save("compose.yaml", CONTAINERS);
    let sent = engine.check(SCENES, "");

    let path = workspace().join(FILE);
    if std::env::var_os("CALLBOARD_WRITE_TABLES").is_some() {
        std::fs::write(&path, &sent).unwrap();
    }
    let recorded = std::fs::read_to_string(path).unwrap();
    assert_eq!(
        outline(&sent),
        outline(&recorded),
        "CALLBOARD_WRITE_TABLES=1 records {FILE} again"
    );
}

/// The signals and states of each scene, without IDs and times.
fn outline(scenes: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for line in scenes.lines() {
        let scene: Value = serde_json::from_str(line).expect(line);
        let name = &scene["scene"];

        let events = scene["events"].as_array().expect("a list").iter();
        for event in events.filter(|event| event["Action"] == "kill") {
            lines.push(format!("{name} {}", event["Actor"]["Attributes"]["signal"]));
        }
        for container in scene["inspected"].as_array().expect("a list") {
            let state = &container["State"];
            lines.push(format!(
                "{name} {} {} {}",
                container["Name"], state["Status"], state["Health"]["Status"]
            ));
        }
    }
    lines.sort();
    lines
}
