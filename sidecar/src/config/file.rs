//! Reads a settings file, TOML or JSON, into a layer.
//!
//! An error names the file and the key; an unknown key is an error, and the nearest known key is
//! suggested.

use std::path::Path;

use callboard::internal::config::read_bounded;
use callboard_proto::{encoding, spelling};

use super::layer::Layer;
use crate::error::Error;

/// The maximum size of a settings file, in bytes.
const FILE_MAX: u64 = 4 * 1024 * 1024;

/// The format of a settings file.
#[derive(Clone, Copy)]
pub(super) enum Format {
    Toml,
    Json,
}

/// Reads the file; `.json` is JSON, everything else TOML.
pub(super) fn read(path: &Path) -> Result<Layer, Error> {
    let text = read_bounded(path, FILE_MAX).and_then(encoding::decode);
    let text = text.map_err(|source| Error::ReadFile {
        path: path.to_owned(),
        source,
    })?;
    let format = match path.extension() {
        Some(extension) if extension.eq_ignore_ascii_case("json") => Format::Json,
        _ => Format::Toml,
    };

    parse(&text, format).map_err(|error| match error {
        Error::Usage { message, hint } => Error::Usage {
            message: format!("{}: {message}", path.display()),
            hint,
        },
        other => other,
    })
}

/// Parses the text of a settings file.
pub(super) fn parse(text: &str, format: Format) -> Result<Layer, Error> {
    match format {
        Format::Toml => {
            let reader =
                toml::Deserializer::parse(text).map_err(|error| with_hint(error.to_string()))?;
            serde_path_to_error::deserialize(reader).map_err(|error| with_key(&error))
        }
        Format::Json => {
            let mut reader = serde_json::Deserializer::from_str(text);
            serde_path_to_error::deserialize(&mut reader).map_err(|error| with_key(&error))
        }
    }
}

/// Returns the usage error for a value that cannot be read, with the key of that value.
fn with_key<E: std::fmt::Display>(error: &serde_path_to_error::Error<E>) -> Error {
    with_hint(match error.path().to_string().as_str() {
        // The path of the top level.
        "." => error.inner().to_string(),
        key => format!("{key}: {}", error.inner()),
    })
}

/// Returns a usage error, with a suggestion if the message is about an unknown key.
fn with_hint(message: String) -> Error {
    Error::Usage {
        hint: nearest(&message),
        message,
    }
}

/// Parses serde's message "unknown field `x`, expected one of `a`, `b`" and suggests the name
/// nearest to `x`.
fn nearest(message: &str) -> Option<String> {
    let (_, rest) = message.split_once("unknown field `")?;
    let (unknown, rest) = rest.split_once('`')?;
    let expected = rest.split('`').skip(1).step_by(2);
    spelling::nearest(expected, unknown).map(|name| format!("did you mean `{name}`?"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::config::{Hash, HashBy, Policy, Protocol};

    const TOML: &str = r#"
        control = ["http://10.0.0.1:8500", "http://10.0.0.2:8500"]
        outbound = "127.0.0.1:9100"
        threads = 2
        upstreams = [
            "payments=127.0.0.1:9101",
            { service = "ads", listen = "0", protocol = "grpc", policy = "ring-hash:path", start_empty = true },
        ]
        [service]
        name = "web"
        port = 8080
        tags = ["v1"]
        meta = { version = "1.2" }
        check_http = "/health"
        ttl = "15s"
        [timeouts]
        connect = "250ms"
    "#;

    #[test]
    fn toml_and_json_give_the_same_settings() {
        let json = r#"{"control":["http://10.0.0.1:8500","http://10.0.0.2:8500"],"outbound":"127.0.0.1:9100","threads":2,
            "upstreams":["payments=127.0.0.1:9101",
              {"service":"ads","listen":"0","protocol":"grpc","policy":"ring-hash:path","start_empty":true}],
            "service":{"name":"web","port":8080,"tags":["v1"],"meta":{"version":"1.2"},"check_http":"/health","ttl":"15s"},
            "timeouts":{"connect":"250ms"}}"#;
        for layer in [parse(TOML, Format::Toml), parse(json, Format::Json)] {
            let config = layer.and_then(Layer::finish).unwrap();
            assert_eq!(config.control.servers.len(), 2);
            assert_eq!(config.outbound.unwrap().domain, "consul");
            assert_eq!(config.upstreams[1].protocol, Protocol::Http2);
            assert_eq!(
                config.upstreams[1].policy,
                Policy::Hash(Hash::Ring, HashBy::Path)
            );
            assert_eq!(config.timeouts.connect, Duration::from_millis(250));
            let service = config.service.unwrap();
            assert_eq!(
                (service.name.as_str(), service.port, service.ttl),
                ("web", 8080, Duration::from_secs(15))
            );
        }
    }

    #[test]
    fn a_file_may_begin_with_a_byte_order_mark() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("sidecar.json");
        std::fs::write(&path, "\u{feff}{\"threads\": 2}").unwrap();
        assert_eq!(read(&path).unwrap().threads, Some(2));
    }

    #[test]
    fn an_unknown_key_is_refused_with_the_nearest_known_one() {
        for (text, hint) in [
            ("outbond = \"1\"", Some("did you mean `outbound`?")),
            (
                "[service]\nname = \"web\"\nprot = 1",
                Some("did you mean `port`?"),
            ),
            (
                "[timeouts]\nconect = \"1s\"",
                Some("did you mean `connect`?"),
            ),
            ("zzzzzzzz = 1", None),
        ] {
            let error = parse(text, Format::Toml).unwrap_err();
            assert_eq!(error.hint(), hint, "{error}");
            assert_eq!(error.exit_code(), 2);
        }
    }

    #[test]
    fn a_malformed_value_is_reported_with_its_key() {
        for (text, format, key) in [
            ("[service]\nport = \"x\"", Format::Toml, "service.port: "),
            (
                "[timeouts]\nidle = \"soon\"",
                Format::Toml,
                "timeouts.idle: ",
            ),
            (
                r#"{"upstreams": ["a=1", {"service": "b", "listen": 1, "calls": {"attempts": -1}}]}"#,
                Format::Json,
                "upstreams[1]",
            ),
            (r#"{"upstreams": [7]}"#, Format::Json, "or a table"),
        ] {
            let error = parse(text, format).unwrap_err();
            assert!(error.to_string().contains(key), "{error}");
        }
    }

    #[test]
    fn settings_of_calls_apply_to_all_services_that_have_none() {
        let text = r#"
            upstreams = ["a=1", { service = "b", listen = 2, calls = { attempts = 1, panic_threshold = 50 } }]
            calls = { attempts = 2, hedge = true }
        "#;
        let config = parse(text, Format::Toml).and_then(Layer::finish).unwrap();
        let calls: Vec<_> = config
            .upstreams
            .iter()
            .map(|upstream| &upstream.calls)
            .collect();
        assert_eq!(
            (calls[0].attempts, calls[0].hedge, calls[0].panic_threshold),
            (2, true, 0)
        );
        assert_eq!(
            (calls[1].attempts, calls[1].hedge, calls[1].panic_threshold),
            (1, true, 50)
        );
    }

    #[test]
    fn an_error_names_the_invalid_setting() {
        for (text, named) in [
            ("", "nothing to do"),
            ("[service]\nname = \"web\"", "port"),
            ("[service]\nport = 80", "no service name"),
            ("outbound = \"x\"", "\"x\""),
            ("outbound = \"1\"\nthreads = 0", "threads"),
            (
                "outbound = \"1\"\n[timeouts]\nidle = \"0s\"",
                "timeouts.idle",
            ),
            ("outbound = \"1\"\n[timeouts]\nidle = \"soon\"", "\"soon\""),
            ("outbound = \"1\"\n[timeouts]\nidle = \"-1s\"", "negative"),
            ("upstreams = [\"a=1\", \"a=2\"]", "twice"),
            ("outbound = \"1\"\n[calls]\nattempts = 9", "calls.attempts"),
            (
                "outbound = \"1\"\n[ejection]\nfailures_max = 0",
                "ejection.failures_max",
            ),
            (
                "upstreams = [{ service = \"a\", listen = 1, calls = { subset = 0 } }]",
                "upstreams (a): calls.subset",
            ),
            (
                "token_file = \"/nonexistent/token\"\noutbound = \"1\"",
                "/nonexistent/token",
            ),
            (
                "[service]\nname = \"web\"\nport = 80\ncheck_http = \"health\"",
                "check_http",
            ),
        ] {
            let error = parse(text, Format::Toml)
                .and_then(Layer::finish)
                .unwrap_err();
            assert!(error.to_string().contains(named), "{text}: {error}");
        }
    }
}
