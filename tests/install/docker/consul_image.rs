//! Compose files that were written for Consul's image, as `packages.md` describes them.

use super::engine::Engine;

/// The default command of the released images.
const EARLIER: &str = "agent -server -bootstrap -node=callboard -bind=127.0.0.1 -client=0.0.0.0 \
                       -data-dir=/var/lib/callboard";

#[test]
#[ignore = "needs a Docker engine: cargo verify long docker"]
fn long_three_servers_keep_a_key_in_new_containers() {
    let engine = Engine::open();
    engine.save("compose.yaml", include_str!("three-servers.yaml"));
    let voters = "curl -sS localhost:8500/v1/operator/autopilot/health |
        jq -c '[.Healthy, .FailureTolerance]'";

    engine.check("docker compose up --wait", "");
    engine.until_shown(voters, "[true,1]");
    engine.check("docker compose exec two consul kv put a kept", "Success…");

    // Each server gets a new name, and in one of the rounds the address of another.
    for order in ["one two three", "three one two"] {
        engine.check(
            &format!(
                "docker compose down
            for name in {order}; do docker compose up --detach $name; done"
            ),
            "",
        );
        engine.until_shown(voters, "[true,1]");
        engine.check("curl -sS localhost:8500/v1/kv/a?raw", "kept");
        engine.until_shown("curl -sS localhost:8500/v1/catalog/nodes | jq length", "3");
    }
}

#[test]
#[ignore = "needs a Docker engine: cargo verify long docker"]
fn long_the_usual_ways_to_start_work_and_keep_their_data() {
    let engine = Engine::open();
    engine.save("compose.yaml", include_str!("ways-to-start.yaml"));
    engine.save(
        "acl.json",
        r#"{"acl": {"enabled": true, "default_policy": "deny"}}"#,
    );
    let at = |node: &str, command: &str| format!("docker compose exec {node} consul {command}");

    engine.check(&format!("EARLIER='{EARLIER}' docker compose up --wait"), "");
    engine.check(&at("guarded", "kv put a b || true"), "…Permission denied…");
    for node in ["client", "alone", "earlier"] {
        engine.check(&at(node, "kv put a kept"), "Success…");
    }

    engine.check("docker compose up --wait --force-recreate", "");
    for node in ["client", "alone", "earlier"] {
        engine.check(&at(node, "kv get a"), "kept");
    }

    engine.check("docker compose stop server", "");
    engine.until_shown(&at("client", "healthcheck || echo $?"), "Not ready: …\n1");

    engine.check(
        "docker run --rm callboard || true",
        "…CALLBOARD_MANAGEMENT_TOKEN…",
    );
    let of_root = "mkdir data; docker run --rm -e CALLBOARD_CLIENT=0.0.0.0 -v $PWD/data:/consul/data callboard || true";
    engine.check(of_root, "hint: the image runs as the user 65532…");
}

#[test]
#[ignore = "needs a Docker engine: cargo verify long docker"]
fn long_docker_builds_both_images_with_the_public_cas() {
    let engine = Engine::open();
    engine.pipe("tar -c -C target/debian container", "tar -x");
    engine.save(
        "compose.yaml",
        "services:
          node:
            build: {context: container/callboard, dockerfile: Containerfile}
            environment: {CALLBOARD_CLIENT: 0.0.0.0}
          sidecar: {build: {context: container/callboard-sidecar, dockerfile: Containerfile}}",
    );

    engine.check(
        "docker compose up --build --wait; docker compose exec node consul members",
        "callboard … alive server …",
    );
    for service in ["node", "sidecar"] {
        let count = format!(
            "docker compose cp {service}:/etc/ssl/certs/ca-certificates.crt cas
            test $(grep -c 'BEGIN CERTIFICATE' cas) -gt 100"
        );
        engine.check(&count, "");
    }
}
