//! `docker.md` with a real engine: containers that are registered by their labels.

use super::engine::Engine;
use crate::pages::page::read;

const PAGE: &str = "sidecar/docs/docker.md";

/// Notes the status of each request, for as long as the file `calling` exists.
const VISITOR: &str = "touch calling
    (while test -e calling; do
      curl -s -m 120 --rate 10/s -o /dev/null -w '%{http_code} %{exitcode}\\n' 'localhost:8080/{api/,}?[1-10]' || true
    done > statuses; touch done) &> /dev/null &";

#[test]
#[ignore = "needs a Docker engine: cargo verify long docker"]
fn long_scaling_behind_the_edge_fails_no_request() {
    let page = read(PAGE).unwrap();
    let (start, rest) = page.split_once("## 3. Scale").unwrap();
    let (scaling, rest) = rest.split_once("## 4. Turn on").unwrap();
    let (access_control, stop) = rest.split_once("## 5. Stop").unwrap();
    let engine = Engine::open();

    engine.follow(start);
    without_a_failed_request(&engine, || {
        engine.follow(scaling);
        engine.check("docker compose up --detach --force-recreate labels", "");
        engine.check("docker stop site-web-1", "");
        engine.until_shown(
            "docker compose exec registry callboard services list",
            "api passing 2 0 0 0\nweb passing 1 0 0 0",
        );
    });

    engine.follow(access_control);
    let services =
        "docker compose exec registry callboard services list -token $(cat management.token)";
    without_a_failed_request(&engine, || {
        for copies in [4, 2] {
            engine.check(
                &format!("docker compose up --detach --scale api={copies} --scale web={copies}"),
                "",
            );
            engine.until_shown(
                services,
                &format!("api passing {copies} 0 0 0\nweb passing {copies} 0 0 0"),
            );
        }
    });
    engine.follow(stop);
}

fn without_a_failed_request(engine: &Engine, change: impl FnOnce()) {
    engine.check(VISITOR, "");
    engine.until_shown("test -s statuses", "");
    change();

    engine.check("rm calling", "");
    engine.until_shown("test -e done", "");
    let statuses = engine.check("sort statuses | uniq -c; rm statuses done", "… 200 0");
    assert_eq!(statuses.lines().count(), 1, "{statuses}");
}

const PUBLISHED: &str = r#"services:
  registry: {image: callboard, environment: {CALLBOARD_CLIENT: 0.0.0.0}, ports: ["127.0.0.1:8500:8500"], restart: unless-stopped}
  labels:
    image: callboard-sidecar
    command: docker --address ${ADDRESS} --node host --ttl 5m
    network_mode: host
    user: root
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
    restart: unless-stopped
  web: {image: nginx, ports: ["80"], labels: {SERVICE_NAME: web}, deploy: {replicas: 3}, restart: unless-stopped}
"#;

const INSTANCES: &str =
    "curl -sS localhost:8500/v1/health/service/web | jq -r '.[].Checks[].Status' | xargs";
const CALL_EACH: &str = "curl -sS localhost:8500/v1/catalog/service/web |
    jq -r '.[] | \"\\(.ServiceAddress):\\(.ServicePort)\"' | xargs curl -fsS";

#[test]
#[ignore = "needs a Docker engine: cargo verify long docker"]
fn long_published_ports_outlast_every_restart() {
    let engine = Engine::that_may_reboot();
    engine.save("compose.yaml", PUBLISHED);
    engine.check(
        "echo ADDRESS=$(hostname -I | cut -d ' ' -f 1) > .env; docker compose up --detach",
        "",
    );
    engine.until_shown(INSTANCES, "passing passing passing");
    engine.check(CALL_EACH, "");
    let history =
        "docker compose exec registry callboard services history web | grep -c critical || true";
    let criticals = engine.check(history, "");

    let meanwhile = "docker compose kill labels
        docker rm --force callboard-trial-web-3
        docker compose start labels";
    engine.check(meanwhile, "");
    engine.until_shown(INSTANCES, "passing passing");

    // Only with `live-restore` do containers outlast their engine. Its file is removed at once.
    let restart = r#"set -o noclobber; echo '{"live-restore": true}' > /etc/docker/daemon.json
        systemctl reload docker
        until docker info | grep 'Live Restore Enabled: true'; do sleep 1; done
        systemctl restart docker; rm /etc/docker/daemon.json"#;
    engine.check(restart, "");
    engine.until_shown("docker compose logs labels", "…the Docker engine is back");
    engine.check(INSTANCES, "passing passing");
    engine.check(history, &criticals);

    engine.reboot();
    engine.until_shown(
        &format!("{CALL_EACH} > /dev/null; {INSTANCES}"),
        "passing passing",
    );
}

#[test]
#[ignore = "needs a Docker engine: cargo verify long docker"]
fn long_a_container_that_ends_after_a_new_socket_leaves_the_catalog() {
    let engine = Engine::that_may_reboot();
    engine.save("compose.yaml", PUBLISHED);
    engine.check(
        "echo ADDRESS=$(hostname -I | cut -d ' ' -f 1) > .env; docker compose up --detach",
        "",
    );
    engine.until_shown(INSTANCES, "passing passing passing");

    // Only the socket unit makes a new socket.
    let restart = r#"set -o noclobber; echo '{"live-restore": true}' > /etc/docker/daemon.json
        systemctl reload docker
        until docker info | grep 'Live Restore Enabled: true'; do sleep 1; done
        systemctl stop docker docker.socket; systemctl start docker; rm /etc/docker/daemon.json"#;
    engine.check(restart, "");
    engine.check("docker rm --force callboard-trial-web-3", "");

    engine.until_shown(INSTANCES, "passing passing");

    // The engine loses the last lines of a container that ends while it is away.
    let starts = "docker compose logs labels | grep -c 'following the containers'";
    engine.check(starts, "2");
}
