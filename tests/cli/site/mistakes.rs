//! The mistakes that only the sidecar finds, the warnings, and the schema.

use std::fs;

use callboard_tests::binaries;
use serde_json::Value;

use super::{Cluster, HOSTS, service};

#[test]
fn a_mistake_in_a_setting_of_the_sidecar_is_named_with_its_line() {
    let cluster = Cluster::start();
    // The further lines begin at line 8.
    let web =
        format!("{HOSTS}[services.web]\nhosts = ['h1', 'h2']\ncommand = 'app'\nport = 'auto'\n");
    for (more, parts) in [
        (
            "chek_http = '/'",
            ["site.toml:8: ", "did you mean `check_http`"],
        ),
        (
            "weight = 2\ntimeouts.drian = '5s'",
            [":9: ", "did you mean `drain`"],
        ),
        ("timeouts.drain = 'soon'\nweight = 2", [":8: ", "soon"]),
        ("upstreams = ['db,polcy=random']", [":8: ", "polcy"]),
        ("upstreams = ['a-b', 'a_b']", [":8: ", "A_B_PORT"]),
        ("check_http = 'health'", [":8: ", "check_http"]),
        (
            "upstreams = ['db']\nenv.U = '{sidecar.DB_ADR}'",
            [":9: ", "DB_ADR"],
        ),
        ("stop_signal = 'SOON'", [":8: ", "SOON"]),
        (
            "weight = 2\non.h2.weight = 'many'",
            [":9: services.web.on.h2.weight", "many"],
        ),
        ("inbound = 7", [":8: ", "inbound"]),
        (
            "[edges.e]\nhosts = ['h1']\nroutes = ['web']",
            [":10: ", "web"],
        ),
        (
            "[edges.e]\nhosts = ['h1']\nacme = 'example.com'",
            [":10: ", "email"],
        ),
        (
            "[edges.e]\nhosts = ['h1']\ncommand = 'app'",
            [":10: ", "unknown key"],
        ),
    ] {
        cluster.save("own", &format!("{web}{more}"));
        let output = cluster.run("own", "site apply");
        let has_parts = parts.iter().all(|part| output.stderr.contains(part));
        assert!(output.code == 2 && has_parts, "{more}: {output:?}");
        assert!(!output.stderr.contains(".json"), "{output:?}");
    }

    cluster.save("own", &web.replace("port = 'auto'", "check_http = '/'"));
    cluster.check(
        "own",
        "site apply",
        2,
        "services.web: its settings need a port",
    );
    cluster.save(
        "own",
        &format!(
            "hosts.{} = '10.0.0.9'",
            callboard_tests::node::server_name()
        ),
    );
    cluster.check("own", "site apply", 2, "but its node runs at 127.0.0.1");
    cluster.check("own", "site show", 3, "no file was applied");
}

#[test]
fn what_will_not_work_as_meant_gets_a_warning() {
    let cluster = Cluster::start();
    cluster.check("own", "intention create -deny web users", 0, "Created");
    let job = "[services.job]\nhosts = ['h2']\ncommand = 'app'\nenv.U = 'a://$DB_ADDR'
        upstreams = ['db', 'pay,tls-ca=/only/on/the/host.pem']\n";
    let services = [
        service("users", &[]),
        service("web", &["users", "usres", "job"]),
    ];
    cluster.save("own", &format!("{HOSTS}{}{job}", services.concat()));

    for part in [
        "an intention denies the calls of web to users; it stays",
        "web calls usres, which does not exist yet; did you mean users?",
        "web calls job, which has no `port`",
        "U of job gets $DB_ADDR as text; {sidecar.DB_ADDR} stands for its value",
    ] {
        cluster.check("own", "site apply -dry-run", 8, part);
    }
    cluster.check("own", "site apply", 0, "Applied revision 1");
    cluster.check("own", "intention check web users", 2, "Denied");
    cluster.check("own", "site apply -dry-run", 0, "Nothing would change");

    cluster.save(
        "own",
        &format!("{HOSTS}{}{}{job}", services[0], service("web", &[])),
    );
    cluster.check(
        "own",
        "site apply -dry-run",
        8,
        "this denies web, which may call job",
    );
}

#[test]
fn the_example_of_the_reference_applies_and_the_schema_has_all_keys() {
    let cluster = Cluster::start();
    let page = fs::read_to_string(binaries::workspace().join("control/docs/site.md")).unwrap();
    let (_, example) = page.split_once("```toml\n").unwrap();
    cluster.save("own", example.split_once("```").unwrap().0);
    cluster.check("own", "site apply", 0, "allow public to call front");

    let schema: Value = serde_json::from_str(&cluster.run("own", "site schema").stdout).unwrap();
    for (table, known, unknown) in [
        (
            "SiteService",
            "hosts on command secrets port check_http timeouts",
            "name routes",
        ),
        ("SiteEdge", "hosts on routes acme timeouts", "command port"),
    ] {
        let keys = schema["$defs"][table]["properties"].as_object().unwrap();
        assert!(
            known.split(' ').all(|key| keys.contains_key(key)),
            "{table}"
        );
        assert!(
            !unknown.split(' ').any(|key| keys.contains_key(key)),
            "{table}"
        );
    }
    for reference in schema.to_string().split("\"$ref\":\"#").skip(1) {
        let (pointer, _) = reference.split_once('"').unwrap();
        assert!(schema.pointer(pointer).is_some(), "{pointer}");
    }
}
