//! The reference pages are made from the code. `UPDATE_DOCS=1 cargo test -p callboard-sidecar
//! --test sidecar` writes them, and the page about forwarding.

use std::fmt::Write as _;

use crate::common::{Instance, Sidecar, check_page, get};
use callboard_sidecar::Config;
use serde_json::Value;

/// Describes the type of a setting.
fn kind(setting: &Value, schema: &Value) -> String {
    if let Some(name) = setting["$ref"]
        .as_str()
        .and_then(|path| path.rsplit('/').next())
    {
        let named = &schema["$defs"][name];
        return if named["properties"].is_object() {
            "table".into()
        } else {
            "text".into()
        };
    }
    if let Some(forms) = setting["anyOf"].as_array() {
        let kinds = forms.iter().map(|form| kind(form, schema));
        let kinds: Vec<_> = kinds.filter(|kind| kind != "null").collect();
        return kinds.join(" or ");
    }
    let kinds: Vec<&str> = match &setting["type"] {
        Value::Array(kinds) => kinds
            .iter()
            .filter_map(Value::as_str)
            .filter(|kind| *kind != "null")
            .collect(),
        kind => kind.as_str().into_iter().collect(),
    };
    match kinds.first().copied().unwrap_or("text") {
        "string" => "text".into(),
        "integer" | "number" => "number".into(),
        "array" => {
            format!(
                "list of {}",
                kind(&setting["items"], schema)
                    .replace("text", "texts")
                    .replace("number", "numbers")
                    .replace("table", "tables")
            )
        }
        "object" => "table".into(),
        other => other.into(),
    }
}

/// Writes the table of an object's settings.
fn table(page: &mut String, object: &Value, schema: &Value) {
    page.push_str("| Key | Type | Meaning |\n| --- | --- | --- |\n");
    for (key, setting) in object["properties"].as_object().unwrap() {
        let meaning = setting["description"]
            .as_str()
            .unwrap_or_else(|| panic!("{key} has no description"));
        let meaning = meaning.replace('\n', " ").replace('|', "\\|");
        writeln!(page, "| `{key}` | {} | {meaning} |", kind(setting, schema)).unwrap();
    }
}

#[test]
fn the_configuration_reference_is_up_to_date() {
    let schema = Config::schema();
    let mut page = String::from(
        "# Configuration\n\nThe file of `--config` is TOML, or JSON if its name ends with `.json`. Flags and environment variables, which\n\
         `callboard-sidecar --help` lists, take precedence over it. `callboard-sidecar check --config FILE` checks a file, and\n\
         `callboard-sidecar schema` prints its JSON schema for editors.\n\n\
         The file is read again when it changes, and on SIGHUP. Upstreams, `edge`, `calls` and the time limits of calls take effect at once;\n\
         the log names other settings that changed, which need a restart. A file with an error changes nothing.\n\n\
         ```toml\ncontrol = [\"http://10.0.0.1:8500\"]\n\n[service]\nname = \"web\"\nport = 8080\ncheck_http = \"/health\"\n\n\
         [[upstreams]]\nservice = \"payments\"\nlisten = \"127.0.0.1:9101\"\ncalls = { attempts = 2, response_timeout = \"5s\" }\n```\n\n\
         Times are texts such as `250ms`, `10s` or `5m`.\n\n## General\n\n",
    );
    table(&mut page, &schema, &schema);
    for (title, name) in [
        ("`service`", "ServiceLayer"),
        ("`service.ports`", "NamedPortLong"),
        ("`inbound`", "InboundLayer"),
        ("`edge`", "EdgeLayer"),
        ("`edge.routes`", "RouteLong"),
        ("`upstreams`", "UpstreamLong"),
        ("`calls`, also in each upstream", "CallsLayer"),
        ("`ejection`", "EjectionLayer"),
        ("`access_log`", "LogLayer"),
        ("`timeouts`", "TimeoutsLayer"),
    ] {
        write!(page, "\n## {title}\n\n").unwrap();
        table(&mut page, &schema["$defs"][name], &schema);
    }
    check_page("docs/configuration.md", &page);
}

#[tokio::test]
async fn the_metrics_reference_is_up_to_date() {
    let instance = Instance::named("web-1").await;
    let sidecar = Sidecar::of("web", vec![instance.endpoint("web-1").on_node("n1")]).await;
    get(sidecar.port("web"), "x", "/").await;
    let (_, metrics) = get(sidecar.addresses.admin, "x", "/metrics").await;
    let mut page = String::from(
        "# Metrics\n\nThe admin port serves these metrics at `/metrics`, in Prometheus' text \
         format. `service` is the name of the called\nservice, with tag and datacenter where the \
         shared port was asked for them.\n\n\
         A metric of an instance has its id in `called_instance`, and its node in `called_node`. \
         `instance` and `node` have the same, but\nPrometheus renames those to `exported_…`. Where rules lead \
         to several services or datacenters, `target` tells them apart.\n\n\
         A gRPC call counts in `class` by its status: `OK` as 2xx, an error of the server as 5xx, \
         and any other as 4xx.\n\n| Name | Type | Labels | Meaning |\n| --- | --- | --- | --- |\n",
    );
    for line in metrics.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            let (name, help) = rest.split_once(' ').unwrap();
            let kind = metrics
                .lines()
                .find_map(|line| line.strip_prefix(&format!("# TYPE {name} ")))
                .unwrap();
            let labels = callboard_tests::metrics::labels(&metrics, name);
            writeln!(page, "| `{name}` | {kind} | {labels} | {help} |").unwrap();
        }
    }
    check_page("docs/metrics.md", &page);
    sidecar.end().await.unwrap();
}
