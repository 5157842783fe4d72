//! A test for each page with blocks to run, so that pages wait side by side and fail by name.

use std::collections::BTreeSet;

use callboard_tests::{needs, tools};

use super::page::{Page, read};
use super::plan::steps;
use super::run::run;

/// Declares a test for each page, and `LISTED` with their paths.
macro_rules! pages {
    ($($name:ident: $path:literal,)*) => {
        const LISTED: &[&str] = &[$($path),*];

        $(#[test]
        #[ignore = "needs Nomad, and root for network namespaces: cargo verify"]
        fn $name() {
            works_when_pasted($path);
        })*
    };
}

pages! {
    readme: "README.md",
    control_architecture: "control/docs/architecture.md",
    control_backup: "control/docs/backup.md",
    control_cluster: "control/docs/cluster.md",
    control_command_line: "control/docs/command-line.md",
    control_console: "control/docs/console.md",
    control_discovery: "control/docs/discovery.md",
    control_dns: "control/docs/dns.md",
    control_failing_call: "control/docs/failing-call.md",
    control_first_steps: "control/docs/first-steps.md",
    control_identity: "control/docs/identity.md",
    control_key_store: "control/docs/key-store.md",
    control_leader: "control/docs/leader.md",
    control_life_of_an_instance: "control/docs/life-of-an-instance.md",
    control_monitor: "control/docs/monitor.md",
    control_node_tls: "control/docs/node-tls.md",
    control_nomad: "control/docs/nomad.md",
    control_outage: "control/docs/outage.md",
    control_register: "control/docs/register.md",
    control_release: "control/docs/release.md",
    control_rules_in_git: "control/docs/rules-in-git.md",
    control_security: "control/docs/security.md",
    control_services: "control/docs/services.md",
    control_tokens: "control/docs/tokens.md",
    control_upgrade: "control/docs/upgrade.md",
    control_xds: "control/docs/xds.md",
    sdk_broken_instances: "sdk/docs/broken-instances.md",
    sdk_life_of_a_call: "sdk/docs/life-of-a-call.md",
    sdk_mutual_tls: "sdk/docs/mutual-tls.md",
    sdk_rules: "sdk/docs/rules.md",
    sidecar_allow_deny: "sidecar/docs/allow-deny.md",
    sidecar_balancing: "sidecar/docs/balancing.md",
    sidecar_by_name: "sidecar/docs/by-name.md",
    sidecar_configuration: "sidecar/docs/configuration.md",
    sidecar_database: "sidecar/docs/database.md",
    sidecar_deploy: "sidecar/docs/deploy.md",
    sidecar_edge: "sidecar/docs/edge.md",
    sidecar_failover: "sidecar/docs/failover.md",
    sidecar_laptop: "sidecar/docs/laptop.md",
    sidecar_limit_requests: "sidecar/docs/limit-requests.md",
    sidecar_logs: "sidecar/docs/logs.md",
    sidecar_outside: "sidecar/docs/outside.md",
    sidecar_routing: "sidecar/docs/routing.md",
    sidecar_timeouts: "sidecar/docs/timeouts.md",
    sidecar_upstreams: "sidecar/docs/upstreams.md",
}

fn works_when_pasted(path: &str) {
    for program in [
        "curl", "dig", "dnsmasq", "foreman", "jq", "nginx", "python3",
    ] {
        needs::program(program);
    }
    assert!(tools::NOMAD.program().is_file());

    if let Err(error) = read(path).and_then(|text| run(&Page::parse(path, &text))) {
        panic!("{error}");
    }
}

#[test]
fn exactly_the_pages_with_blocks_to_run_have_a_test() {
    let pages = Page::all();
    let count = |page: &Page| steps(page).expect("every block has a rule").len();
    let blocks: usize = pages.iter().map(count).sum();
    assert!(blocks >= 200, "only {blocks} blocks run");

    let with_blocks = pages.iter().filter(|page| count(page) > 0);
    let wanted: BTreeSet<&str> = with_blocks.map(|page| page.path.as_str()).collect();
    let listed: BTreeSet<&str> = LISTED.iter().copied().collect();
    let differing: Vec<_> = wanted.symmetric_difference(&listed).collect();
    assert!(
        differing.is_empty(),
        "add or remove in {}: {differing:?}",
        file!()
    );
}
