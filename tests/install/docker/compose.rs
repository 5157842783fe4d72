//! `compose.md` with a real engine, and its second day.

use super::engine::Engine;
use crate::pages::page::read;

const PAGE: &str = "control/docs/compose.md";
const SERVICES: &str = "docker compose exec registry callboard services list";

#[test]
#[ignore = "needs a Docker engine: cargo verify long docker"]
fn long_scaling_and_a_new_version_lose_no_call() {
    let page = read(PAGE).unwrap();
    let (steps, stop) = page.split_once("## Stop").unwrap();
    let engine = Engine::open();

    engine.follow(steps);
    engine.check(
        "docker compose stop registry; docker compose up --wait --force-recreate registry",
        "",
    );
    engine.check(
        "docker kill $(docker compose ps --quiet web | head -n 1)",
        "",
    );
    engine.until_shown(SERVICES, "web … 2 0 …");
    let calls = engine.check("docker logs shop-shop-1", "hello\nwelcome");
    assert!(calls.lines().all(|line| line != "failed"), "{calls}");

    let published = "curl -sS localhost:8500/v1/catalog/service/api |
        jq -r '.[0] | \"\\(.ServiceAddress):\\(.ServicePort)\"' | xargs curl -sS";
    engine.check(published, "welcome");

    // Docker stops nginx with SIGQUIT.
    let order = "…draining…\n…application ended…exit status: 0…\n…application deregistered…";
    engine.check("docker compose stop site; docker compose logs site", order);
    engine.follow(stop);
}

#[test]
#[ignore = "needs a Docker engine: cargo verify long docker"]
fn long_the_services_and_a_key_outlast_a_reboot() {
    let page = read(PAGE).unwrap();
    let (start, _) = page.split_once("## 4. Scale").unwrap();
    let engine = Engine::that_may_reboot();
    engine.follow(start);
    engine.check("curl -sS -X PUT -d kept localhost:8500/v1/kv/a", "true");

    // No command of Docker comes first, because its socket would start the engine.
    engine.reboot();
    engine.until_shown("curl -sS localhost:8500/v1/kv/a?raw", "kept");
    engine.until_shown(SERVICES, "web passing 3 0 0 0");
    engine.until_shown("docker compose logs --since 20s shop", "…hello");
}
