//! The settings of one upstream, and their short text form
//! `payments=127.0.0.1:9101,protocol=http2,policy=ring-hash:header=x-user`.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use callboard::http::{Tls, TlsOptions};
use serde::{Serialize, Serializer};

use super::address::ListenAddress;
use super::calls::CallConfig;
use super::policy::Policy;
use super::selection::Selection;
use super::shown;
use super::upstream_listen::UpstreamListen;
use super::value::{InvalidTime, Time};

/// A service with a local port of its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct UpstreamConfig {
    /// The service's name in the catalog.
    pub service: String,
    /// The name in logs and metrics, if it is not derived from the service and the tag.
    pub name: Option<String>,
    /// Which instances are called.
    #[serde(flatten)]
    pub(crate) selection: Selection,
    /// The local address for the application.
    pub listen: ListenAddress,
    /// The protocol of the instances.
    pub protocol: Protocol,
    /// The balancing policy.
    #[serde(serialize_with = "shown::text")]
    pub policy: Policy,
    /// Whether the sidecar may be ready before the service has an instance.
    pub start_empty: bool,
    /// TLS to instances that have certificates of their own.
    #[serde(flatten, serialize_with = "show_tls")]
    pub(crate) tls: Option<UpstreamTls>,
    /// How calls are balanced, repeated and limited.
    pub calls: CallConfig,
}

impl UpstreamConfig {
    /// An upstream with defaults: the protocol that the service declares, policy Prequal.
    #[must_use]
    pub fn new(service: &str, listen: ListenAddress) -> UpstreamConfig {
        UpstreamConfig {
            service: service.to_owned(),
            name: None,
            selection: Selection::default(),
            listen,
            protocol: Protocol::Auto,
            policy: Policy::default(),
            start_empty: false,
            tls: None,
            calls: CallConfig::default(),
        }
    }

    /// Returns the name in logs and metrics: `name`, or else `[TAG.]SERVICE[@INSTANCE][:PORT]`.
    pub(crate) fn label(&self) -> String {
        if let Some(name) = &self.name {
            return name.clone();
        }

        let Selection {
            tag,
            instance,
            port,
            ..
        } = &self.selection;
        let tag = tag.as_ref().map(|tag| format!("{tag}."));
        let instance = instance.as_ref().map(|id| format!("@{id}"));
        let port = port.as_ref().map(|port| format!(":{port}"));
        let parts = [tag, Some(self.service.clone()), instance, port];
        parts.into_iter().flatten().collect()
    }

    /// Returns how the names of this upstream's environment variables begin: `USER_DB` for
    /// `user-db`. None if it has a fixed address, which the application knows already.
    pub(crate) fn variable_prefix(&self) -> Option<String> {
        let label = self.label().to_ascii_uppercase();
        let prefix = label.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
        self.listen.is_any_port().then_some(prefix)
    }
}

/// How the certificates of an upstream's instances are verified.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct UpstreamTls {
    /// The trusted CAs; by default those of the system.
    #[serde(rename = "tls_ca", serialize_with = "shown::optional_path")]
    pub(crate) ca_file: Option<PathBuf>,
    /// The name in the certificates; by default the address of each instance.
    #[serde(rename = "tls_name")]
    pub(crate) server_name: Option<String>,
}

impl UpstreamTls {
    /// Reads the CAs. New connections follow changes of their file.
    pub(crate) fn load(&self) -> Result<Tls, callboard::Error> {
        Tls::new(&TlsOptions {
            ca_file: self.ca_file.clone(),
            server_name: self.server_name.clone(),
            ..TlsOptions::default()
        })
    }
}

/// Writes the key `tls` beside the others, which may all be unset.
fn show_tls<S: Serializer>(tls: &Option<UpstreamTls>, out: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Keys<'a> {
        tls: bool,
        #[serde(flatten)]
        others: &'a UpstreamTls,
    }

    let keys = tls.as_ref().map(|others| Keys { tls: true, others });
    keys.serialize(out)
}

/// The protocol of a service's instances.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// What the service declares, in the metadata `protocol` of its instances or in
    /// `service-defaults`.
    #[default]
    Auto,
    /// As `Auto`, but HTTP requests are balanced one by one even if the service declares `tcp`.
    Http,
    /// HTTP/1.1.
    Http1,
    /// HTTP/2 cleartext with prior knowledge.
    Http2,
    /// Raw TCP.
    Tcp,
}

impl FromStr for Protocol {
    type Err = String;

    fn from_str(text: &str) -> Result<Protocol, String> {
        match text {
            "auto" => Ok(Protocol::Auto),
            "http" => Ok(Protocol::Http),
            "http1" => Ok(Protocol::Http1),
            "http2" | "h2" | "grpc" => Ok(Protocol::Http2),
            "tcp" => Ok(Protocol::Tcp),
            other => Err(format!(
                "unknown protocol {other:?}; expected auto, http, http1, http2, grpc or tcp"
            )),
        }
    }
}

/// A defect in a part of an upstream's text.
#[derive(Debug, thiserror::Error)]
enum InvalidSetting {
    #[error("{first:?} and {second:?} are given for one setting; combine conditions in a filter")]
    Repeated { first: String, second: String },
    #[error(transparent)]
    Time(#[from] InvalidTime),
}

/// The parsers return their errors as text.
impl From<InvalidSetting> for String {
    fn from(error: InvalidSetting) -> String {
        error.to_string()
    }
}

impl FromStr for UpstreamConfig {
    type Err = String;

    /// Parses the short form of an upstream, as `--upstream` takes it: the service, and optionally
    /// its local address and settings. For example: `db=127.0.0.1:5432,protocol=tcp,start-empty`.
    fn from_str(text: &str) -> Result<UpstreamConfig, String> {
        let malformed =
            || format!("{text:?}: expected NAME[=ADDRESS:PORT][,protocol=..][,policy=..][,tls]");

        let mut parts = split_settings(text);
        let first = parts.next().unwrap_or_default();
        let (service, listen) = match first.split_once('=') {
            Some((service, address)) => (service, address.parse()?),
            // An address or a URL would pass for the name of a service that never has an instance.
            None if first.contains([':', '/']) => return Err(malformed()),
            None => (first, UpstreamListen::AUTO),
        };
        if service.is_empty() {
            return Err(malformed());
        }
        let mut upstream = UpstreamConfig::new(service, listen.address);
        upstream.selection.fixed_name = listen.fixed_name;

        // Only the first `=` of a part ends its key: a policy or a filter may contain more.
        for part in parts {
            match part.split_once('=') {
                Some(("protocol", value)) => upstream.protocol = value.parse()?,
                Some(("policy", value)) => upstream.policy = value.parse()?,
                Some(("name", value)) => upstream.name = Some(value.to_owned()),
                Some(("tag", value)) => set_once(&mut upstream.selection.tag, value)?,
                Some(("filter", value)) => set_once(&mut upstream.selection.filter, value)?,
                Some(("instance", value)) => set_once(&mut upstream.selection.instance, value)?,
                Some(("port" | "destination-port", value)) => {
                    set_once(&mut upstream.selection.port, value)?;
                }
                Some(("query", value)) => set_once(&mut upstream.selection.query, value)?,
                Some(("idle-timeout", value)) => upstream.calls.idle_timeout = Some(time(value)?),
                Some(("keepalive", value)) => upstream.calls.keepalive = Some(time(value)?),
                Some(("removed-grace", value)) => upstream.calls.removed_grace = Some(time(value)?),
                Some(("tls-ca", value)) => {
                    upstream.tls.get_or_insert_default().ca_file = Some(value.into());
                }
                Some(("tls-name", value)) => {
                    upstream.tls.get_or_insert_default().server_name = Some(value.to_owned());
                }
                None if part == "tls" => {
                    upstream.tls.get_or_insert_default();
                }
                None if part == "start-empty" => upstream.start_empty = true,
                _ => {
                    return Err(format!(
                        "unknown upstream setting {part:?}; expected protocol, policy, name, tag, \
                         instance, filter, query, port, tls, tls-ca, tls-name, idle-timeout, \
                         keepalive, removed-grace or start-empty"
                    ));
                }
            }
        }
        Ok(upstream)
    }
}

/// Sets a condition of the selection. A second value is refused, because it would replace the first
/// one instead of narrowing it.
fn set_once(setting: &mut Option<String>, value: &str) -> Result<(), InvalidSetting> {
    match setting.replace(value.to_owned()) {
        None => Ok(()),
        Some(first) => Err(InvalidSetting::Repeated {
            first,
            second: value.to_owned(),
        }),
    }
}

fn time(text: &str) -> Result<Duration, InvalidSetting> {
    Ok(text.parse::<Time>()?.duration())
}

/// Splits at the commas that are outside the quotes of a filter.
fn split_settings(text: &str) -> impl Iterator<Item = &str> {
    let mut quote = None;
    let mut is_escaped = false;
    text.split(move |letter| {
        match (quote, letter) {
            _ if is_escaped => is_escaped = false,
            (Some('"'), '\\') => is_escaped = true,
            (None, '"' | '`') => quote = Some(letter),
            (Some(open), _) if open == letter => quote = None,
            _ => {}
        }
        quote.is_none() && letter == ','
    })
}

#[cfg(test)]
mod tests {
    use http::HeaderName;

    use super::*;
    use crate::config::{Hash, HashBy};

    #[test]
    fn the_short_form_has_every_setting() {
        let read: UpstreamConfig = "payments=127.0.0.1:9101".parse().unwrap();
        assert_eq!(
            read,
            UpstreamConfig::new("payments", "127.0.0.1:9101".parse().unwrap())
        );

        let read: UpstreamConfig = "ads=[::1]:0,protocol=grpc,policy=ring-hash:header=X-User,\
                                    start-empty"
            .parse()
            .unwrap();
        assert_eq!(read.listen, "[::1]:0".parse().unwrap());
        assert_eq!(read.protocol, Protocol::Http2);
        assert_eq!(
            read.policy,
            Policy::Hash(
                Hash::Ring,
                HashBy::Header(HeaderName::from_static("x-user"))
            )
        );
        assert!(read.start_empty);

        let read: UpstreamConfig = "db=5432,protocol=tcp".parse().unwrap();
        assert_eq!(read.listen, "127.0.0.1:5432".parse().unwrap());

        let read: UpstreamConfig = "db=unix:/run/db.sock".parse().unwrap();
        assert_eq!(
            (&read.listen, read.listen.to_string().as_str()),
            (
                &ListenAddress::Unix("/run/db.sock".into()),
                "unix:/run/db.sock"
            )
        );
    }

    #[test]
    fn an_upstream_without_an_address_gets_a_free_port_and_variables() {
        let read: UpstreamConfig = "user-db,tag=primary,policy=hash:header=x,tls-name=db.test"
            .parse()
            .unwrap();
        assert_eq!(read.listen, ListenAddress::AUTO);
        assert_eq!(read.variable_prefix().unwrap(), "PRIMARY_USER_DB");
        assert_eq!(read.tls.unwrap().server_name.unwrap(), "db.test");

        let fixed: UpstreamConfig = "db=5432".parse().unwrap();
        assert_eq!(fixed.variable_prefix(), None);
    }

    #[test]
    fn an_error_names_the_invalid_part() {
        for (text, named) in [
            ("", "NAME[=ADDRESS:PORT]"),
            ("=127.0.0.1:1", "NAME[=ADDRESS:PORT]"),
            ("payments:9101", "NAME[=ADDRESS:PORT]"),
            ("https://example.com", "NAME[=ADDRESS:PORT]"),
            ("payments=here", "\"here\""),
            ("payments=unix:run.sock", "absolute path"),
            ("payments=1,protocol=smtp", "\"smtp\""),
            ("payments=1,policy=best", "\"best\""),
            ("payments=1,policy=ring-hash:colour", "\"colour\""),
            ("payments=1,colour=red", "\"colour=red\""),
        ] {
            let error = text.parse::<UpstreamConfig>().unwrap_err();
            assert!(error.contains(named), "{text}: {error}");
        }
    }
}
