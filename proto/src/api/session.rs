//! `/v1/session/…`: sessions.

use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::valid::{InvalidRequest, text};
use crate::check::SERF_HEALTH;
use crate::duration::GoDuration;
use crate::index::Index;
use crate::name::NAME_MAX;
use crate::name::{CheckId, NodeName};
use crate::session::{SessionBehavior, SessionRow};
use crate::text::clip;

/// The minimum accepted TTL, unless the server is configured otherwise.
pub const TTL_MIN: Duration = Duration::from_secs(10);
/// The maximum accepted TTL.
pub const TTL_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// The default lock delay.
pub const LOCK_DELAY_DEFAULT: Duration = Duration::from_secs(15);
/// The maximum number of checks of each kind that a session may depend on.
pub const CHECKS_MAX: usize = 64;

/// The lock delay: how long the keys of an ended session cannot be locked. A duration, or a number,
/// which means seconds below 1000 and nanoseconds from 1000 on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LockDelay(pub Duration);

impl Serialize for LockDelay {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        GoDuration::from(self.0).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for LockDelay {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<LockDelay, D::Error> {
        // The name of this enum is part of serde's error text, which clients see.
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Given {
            Number(i64),
            Text(String),
        }

        let delay = match Given::deserialize(deserializer)? {
            Given::Number(seconds @ ..1000) => GoDuration(seconds.max(0) * 1_000_000_000),
            Given::Number(nanos) => GoDuration(nanos),
            Given::Text(text) if text.is_empty() => GoDuration(0),
            Given::Text(text) => GoDuration::parse(&text).map_err(serde::de::Error::custom)?,
        };
        Ok(LockDelay(delay.to_std()))
    }
}

/// A check of an instance that a session depends on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceCheck {
    #[serde(rename = "ID")]
    /// The check.
    pub id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    /// `default` or empty.
    pub namespace: String,
}

/// Body of `PUT /v1/session/create`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct SessionRequest {
    #[serde(skip_serializing_if = "String::is_empty")]
    /// A human-readable name.
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    /// The node it depends on; empty for the server's own.
    pub node: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// How long its keys cannot be locked after it ends; `None` for the default.
    pub lock_delay: Option<LockDelay>,
    #[serde(skip_serializing_if = "String::is_empty")]
    /// `release` (also when empty) or `delete`.
    pub behavior: String,
    #[serde(rename = "TTL", skip_serializing_if = "String::is_empty")]
    /// The TTL in Go's notation; empty for none.
    pub ttl: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// The checks of the node that it depends on, in an older field; added to
    /// [`Self::node_checks`].
    pub checks: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// The checks of the node that it depends on: by default the node's own health; none for an
    /// empty list.
    pub node_checks: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// The checks of instances on the node that it depends on.
    pub service_checks: Option<Vec<ServiceCheck>>,
    #[serde(skip_serializing_if = "String::is_empty")]
    /// The datacenter to query.
    pub datacenter: String,
}

impl SessionRequest {
    /// Validates the body of `PUT /v1/session/create`, and converts it to the session that the
    /// registry stores under the new `id`.
    ///
    /// The session belongs to `own_node` unless the request names another node. `ttl_min` is the
    /// shortest TTL that the server accepts.
    ///
    /// # Errors
    /// The texts are Consul's, because clients match on them. A server sends them with status 500.
    pub fn validate(
        self,
        id: &str,
        own_node: &NodeName,
        ttl_min: Duration,
    ) -> Result<SessionRow, InvalidRequest> {
        let behavior = match self.behavior.as_str() {
            "" | "release" => SessionBehavior::Release,
            "delete" => SessionBehavior::Delete,
            other => {
                return Err(InvalidRequest(format!(
                    "Invalid Behavior setting '{}'",
                    clip(other)
                )));
            }
        };

        // A node with an invalid name cannot exist, so report Consul's error for an unknown node.
        let node = match self.node.as_str() {
            "" => own_node.clone(),
            name => NodeName::parse(name)
                .map_err(|_invalid_name| InvalidRequest("Missing node registration".to_owned()))?,
        };

        // `Checks` is the older name of `NodeChecks`, and the two lists are merged. If both are
        // absent, the session ends when its node fails (`serfHealth`). An empty list opts out.
        let node_checks = match (self.checks, self.node_checks) {
            (None, None) => vec![SERF_HEALTH.to_owned()],
            (older, newer) => older.into_iter().chain(newer).flatten().collect(),
        };
        let service_checks = self
            .service_checks
            .unwrap_or_default()
            .into_iter()
            .map(|check| check.id)
            .collect();

        Ok(SessionRow {
            id: id.into(),
            name: text("Name", &self.name, NAME_MAX)?,
            node,
            lock_delay: self.lock_delay.map_or(LOCK_DELAY_DEFAULT, |delay| delay.0),
            behavior,
            ttl: valid_ttl(&self.ttl, ttl_min)?,
            node_checks: valid_check_ids("NodeChecks", node_checks)?,
            service_checks: valid_check_ids("ServiceChecks", service_checks)?,
            created: Index::ZERO,
            modified: Index::ZERO,
        })
    }
}

/// Accepts a TTL that is empty, zero or within the limits, and returns it as written.
fn valid_ttl(input: &str, min: Duration) -> Result<crate::text::Text, InvalidRequest> {
    if input.is_empty() {
        return Ok("".into());
    }
    let Ok(ttl) = GoDuration::parse(input) else {
        return Err(InvalidRequest(format!(
            "Session TTL '{0}' invalid: time: invalid duration {0:?}",
            clip(input)
        )));
    };

    let low = GoDuration::from(min);
    let high = GoDuration::from(TTL_MAX);
    if ttl.0 != 0 && (ttl < low || ttl > high) {
        return Err(InvalidRequest(format!(
            "Invalid Session TTL '{}', must be between [{low}={high}]",
            ttl.0
        )));
    }
    text("TTL", input, 64)
}

/// Parses the ids of checks, and drops repeated ones.
fn valid_check_ids(field: &str, ids: Vec<String>) -> Result<Vec<CheckId>, InvalidRequest> {
    if ids.len() > CHECKS_MAX {
        return Err(InvalidRequest(format!(
            "Invalid {field}: {} checks given; at most {CHECKS_MAX} are accepted",
            ids.len()
        )));
    }

    let mut checks = Vec::with_capacity(ids.len());
    for id in ids {
        // A check with an invalid id cannot exist, so report Consul's error for an unknown check.
        let id = CheckId::parse(&id).map_err(|_invalid_id| {
            InvalidRequest(format!("Missing check '{}' registration", clip(&id)))
        })?;
        if !checks.contains(&id) {
            checks.push(id);
        }
    }
    Ok(checks)
}

/// A session in a response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct Session {
    #[serde(rename = "ID")]
    /// A UUID.
    pub id: String,
    /// A human-readable name.
    pub name: String,
    /// The node it depends on.
    pub node: NodeName,
    /// How long its keys cannot be locked after it ends, in nanoseconds.
    pub lock_delay: u64,
    /// What happens to its locked keys when it ends.
    pub behavior: SessionBehavior,
    #[serde(rename = "TTL", default)]
    /// The TTL as written; empty for none.
    pub ttl: String,
    #[serde(default)]
    /// The checks of the node that it depends on.
    pub node_checks: Option<Vec<CheckId>>,
    #[serde(default)]
    /// The checks of instances on the node that it depends on; null for none.
    pub service_checks: Option<Vec<ServiceCheck>>,
    #[serde(default)]
    /// When it was created.
    pub create_index: Index,
    #[serde(default)]
    /// The index of its last change.
    pub modify_index: Index,
}

impl Session {
    /// Converts a row to its response format.
    #[must_use]
    pub fn of(row: &SessionRow) -> Session {
        let service_checks: Vec<ServiceCheck> = row
            .service_checks
            .iter()
            .map(|id| ServiceCheck {
                id: id.as_str().to_owned(),
                namespace: String::new(),
            })
            .collect();

        Session {
            id: row.id.to_string(),
            name: row.name.to_string(),
            node: row.node.clone(),
            lock_delay: u64::try_from(row.lock_delay.as_nanos()).unwrap_or(u64::MAX),
            behavior: row.behavior,
            ttl: row.ttl.to_string(),
            node_checks: Some(row.node_checks.clone()),
            service_checks: (!service_checks.is_empty()).then_some(service_checks),
            create_index: row.created,
            modify_index: row.modified,
        }
    }
}

/// The response to `PUT /v1/session/create`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct SessionCreated {
    #[serde(rename = "ID")]
    /// A UUID.
    pub id: String,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::decode::{Unknown, from_slice};

    fn read(body: &str) -> Result<SessionRow, String> {
        let request: SessionRequest =
            from_slice(body.as_bytes(), Unknown::Ignore).map_err(|error| error.to_string())?;
        request
            .validate("id", &NodeName::parse("n1").unwrap(), TTL_MIN)
            .map_err(|error| error.0)
    }

    #[test]
    fn omitted_fields_have_defaults() {
        let row = read("{}").unwrap();
        assert_eq!(
            (row.node.as_str(), row.lock_delay, row.ttl()),
            ("n1", LOCK_DELAY_DEFAULT, None)
        );
        assert_eq!(row.node_checks, [CheckId::parse(SERF_HEALTH).unwrap()]);
        assert_eq!(read(r#"{"checks":[]}"#).unwrap().node_checks, []);
        assert_eq!(read(r#"{"NodeChecks":null}"#).unwrap().node_checks.len(), 1);
    }

    #[test]
    fn lock_delays_are_parsed_like_consul_does() {
        let check = |delay: &str, expected: Duration| {
            assert_eq!(
                read(&format!(r#"{{"lockdelay":{delay}}}"#))
                    .unwrap()
                    .lock_delay,
                expected,
                "{delay}"
            );
        };
        check("5", Duration::from_secs(5));
        check("1500000000", Duration::from_millis(1500));
        check("\"0.001s\"", Duration::from_millis(1));
        check("\"0s\"", Duration::ZERO);
        check("\"90s\"", Duration::from_secs(90));
        assert!(
            read(r#"{"LockDelay":"soon"}"#)
                .unwrap_err()
                .starts_with("Request decode failed: LockDelay: ")
        );
    }

    #[test]
    fn errors_have_consuls_wording() {
        let check = |body: &str, text: &str| assert_eq!(read(body).unwrap_err(), text);
        check(
            r#"{"TTL":"1s"}"#,
            "Invalid Session TTL '1000000000', must be between [10s=24h0m0s]",
        );
        check(
            r#"{"TTL":"25h"}"#,
            "Invalid Session TTL '90000000000000', must be between [10s=24h0m0s]",
        );
        check(
            r#"{"TTL":"abc"}"#,
            "Session TTL 'abc' invalid: time: invalid duration \"abc\"",
        );
        check(r#"{"Behavior":"odd"}"#, "Invalid Behavior setting 'odd'");
        assert!(
            read(r#"{"TTL":10}"#)
                .unwrap_err()
                .starts_with("Request decode failed: TTL: ")
        );
        assert_eq!(read(r#"{"TTL":"0s"}"#).unwrap().ttl(), None);
        assert_eq!(
            read(r#"{"TTL":"15s"}"#).unwrap().ttl(),
            Some(Duration::from_secs(15))
        );
    }

    #[test]
    fn an_answer_has_the_fields_that_clients_know() {
        let shown =
            serde_json::to_value(Session::of(&read(r#"{"LockDelay":"1s"}"#).unwrap())).unwrap();
        let expected = serde_json::json!({"ID": "id", "Name": "", "Node": "n1", "LockDelay": 1_000_000_000,
            "Behavior": "release", "TTL": "", "NodeChecks": ["serfHealth"], "ServiceChecks": null,
            "CreateIndex": 0, "ModifyIndex": 0});
        assert_eq!(shown, expected);
    }

    #[test]
    fn a_request_is_read_as_it_is_written() {
        let request = SessionRequest {
            ttl: "15s".to_owned(),
            lock_delay: Some(LockDelay(Duration::from_millis(1))),
            node_checks: Some(Vec::new()),
            ..SessionRequest::default()
        };
        let body = serde_json::to_string(&request).unwrap();
        assert_eq!(body, r#"{"LockDelay":"1ms","TTL":"15s","NodeChecks":[]}"#);
        assert_eq!(
            from_slice::<SessionRequest>(body.as_bytes(), Unknown::Refuse).unwrap(),
            request
        );
    }
}
