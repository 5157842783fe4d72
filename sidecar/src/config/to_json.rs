//! The settings in effect, in the form of the settings file, for `/config` on the admin port.
//!
//! The keys and values come from the `Serialize` of [`Config`] and its parts.

use serde_json::{Value, json};

use super::edge::EdgeConfig;
use super::settings::Config;

impl Config {
    /// Returns a settings file with the defaults filled in, and without the token.
    pub(crate) fn to_json(&self) -> Value {
        let mut settings = json!(self);
        if let Some(edge) = &self.edge {
            unset_refused_keys(&mut settings["edge"], edge);
            // Otherwise the shared port has shown this table.
            if self.outbound.is_none() {
                settings["calls"] = json!(edge.calls);
            }
        }

        for (index, upstream) in self.upstreams.iter().enumerate() {
            if let Some(name) = &upstream.selection.fixed_name
                && let Some(address) = upstream.listen.tcp()
            {
                settings["upstreams"][index]["listen"] =
                    json!(format!("{name}:{}", address.port()));
            }
        }

        remove_unset(&mut settings);
        settings
    }
}

/// Unsets the keys that have no effect with routes, and that a settings file must not have then.
fn unset_refused_keys(shown: &mut Value, edge: &EdgeConfig) {
    if !edge.follows_entry() {
        shown["bind"] = Value::Null;
    }
    for route in shown["routes"].as_array_mut().into_iter().flatten() {
        route["to"]["listen"] = Value::Null;
    }
}

/// Removes each key without a value, because TOML has no null.
fn remove_unset(value: &mut Value) {
    match value {
        Value::Object(table) => {
            table.retain(|_key, value| !value.is_null());
            for value in table.values_mut() {
                remove_unset(value);
            }
        }
        Value::Array(list) => {
            for value in list {
                remove_unset(value);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt as _;

    use super::*;
    use crate::config::file::{Format, parse};

    #[test]
    fn the_shown_settings_are_a_settings_file() {
        let all = r#"
            control = ["http://10.0.0.1:8500"]
            datacenter = "dc2"
            cache_dir = "/var/cache"
            outbound = "unix:/run/outbound"
            outbound_policy = "maglev:path"
            domain = "mesh"
            threads = 3
            trace_sample = 5
            admin = 9102
            upstreams = [
                "a=1,policy=ring-hash:header=x-user,protocol=http2",
                { service = "b", listen = "unix:/run/b", policy = "hash", calls = { slow_start = "90s", requests_max = 7 } },
            ]
            calls = { retry_statuses = [503], subset = 9, load_max = 125, try_timeout = "250ms" }
            service = { name = "web", port = 80, id = "w", tags = ["v1"], meta = { a = "b" }, check_http = "/", node = "n" }
            inbound = { listen = "0.0.0.0:21000", requests_max = 5, mesh = true, application = "unix:/run/a" }
            access_log = { requests = "all", format = "json", file = "/var/log/x", sample = 1, otlp = "http://a:1/" }
            ejection = { outliers = false, pause = "2s" }
            timeouts = { per_try = "1.5s", idle = "1h" }
        "#;
        let tcp = "upstreams = [{ service = \"a\", listen = 1, protocol = \"tcp\", calls = { \
                   send_proxy_protocol = \"v2\" } }]";
        let auto = "service = { name = 'web', port = 'auto', weight = 3 }";
        let caller = "service = { name = 'worker' }\ninbound = { mesh = true }\nupstreams = \
                      ['a,tls-name=a.test']\noutbound = 'auto'\noutbound_pass_outside = true";
        let edge = "calls = { attempts = 2 }\n[edge]\ncert_dir = '/c'\ntrusted_proxies = ['10.0.0.1']\nroutes = \
                    ['*.a.test/b=b,strip', { from = ':1', to = { service = 'db', tag = 'a' } }]";
        for text in [
            edge,
            "edge = { bind = '::1' }",
            "edge = { acme = 'a@b', acme_ca_file = '/c', compress = true, redirects = ['a=b'] }",
            "outbound = 1\nauth_method = 'jwt'\nupstreams = ['a,tls']",
            all,
            tcp,
            auto,
            caller,
            "outbound = 9100",
            "hosts_file = '/run/hosts'\nupstreams = ['a=1', 'b=db:5432']",
            "upstreams = [\"a=1\"]",
        ] {
            let config = Config::from_toml(text).unwrap();
            let shown = config.to_json().to_string();
            let again = parse(&shown, Format::Json)
                .and_then(crate::config::layer::Layer::finish)
                .unwrap();
            assert_eq!(format!("{again:?}"), format!("{config:?}"), "{shown}");
        }
    }

    /// Collects the keys of an object and of all objects in it, whether they are set or not.
    fn collect_keys<'a>(value: &'a Value, keys: &mut Vec<&'a str>) {
        for (key, inner) in value.as_object().into_iter().flatten() {
            keys.push(key);
            collect_keys(inner, keys);
        }
        for inner in value.as_array().into_iter().flatten() {
            collect_keys(inner, keys);
        }
    }

    #[test]
    fn every_declared_setting_is_shown() {
        let with_all_tables = "auth_method = 'jwt'
            outbound = 1
            allowed_hosts = ['a']
            upstreams = ['a,tls']
            service = { name = 'web', port = 'auto', ports = ['a=2'] }
            edge = { routes = ['a=b'], acme = 'a@b' }";
        let shown = json!(Config::from_toml(with_all_tables).unwrap());
        let mut keys = Vec::new();
        collect_keys(&shown, &mut keys);

        let schema = Config::schema();
        let tables = schema["$defs"].as_object().unwrap().values();
        let declared = tables.chain([&schema]).map(|table| &table["properties"]);
        let declared = declared
            .filter_map(Value::as_object)
            .flat_map(|it| it.keys());
        let missing: Vec<_> = declared.filter(|it| !keys.contains(&&***it)).collect();
        // The first two are shown as a `port`.
        assert_eq!(missing, ["default", "destination_port", "token_file"]);
    }

    #[test]
    fn the_token_is_not_shown() {
        let mut config = Config::default();
        config.control.token = Some("s3cret".to_owned());
        assert!(!config.to_json().to_string().contains("s3cret"));
    }

    #[test]
    fn a_path_that_is_not_utf_8_is_shown() {
        let mut config = Config::default();
        config.control.cache_dir = Some(OsStr::from_bytes(b"/caf\xe9").into());
        assert_eq!(config.to_json()["cache_dir"], "/caf\u{fffd}");
    }
}
