//! The blocking query of each type of watch, and its result.

use callboard_proto::api::kv::KvShown;
use callboard_proto::api::meta::INDEX;
use clap::{Args, ValueEnum};
use http::{HeaderMap, StatusCode};
use serde::de::Error as _;
use serde_json::{Value, json};

use crate::target::Target;

/// The type of a watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
pub enum Type {
    /// A key
    Key,
    /// All keys with a prefix
    Keyprefix,
    /// Service names
    Services,
    /// Nodes
    Nodes,
    /// Instances of a service
    Service,
    /// Checks of a service or with a status
    Checks,
    /// User events
    Event,
    /// Root certificates of the service mesh
    ConnectRoots,
    /// Certificate of a service
    ConnectLeaf,
}

/// The result of a request.
pub struct Found {
    /// The index of the response.
    pub index: u64,
    /// The decoded body.
    pub value: Value,
}

impl Found {
    /// The line of JSON that a handler receives.
    pub fn line(&self) -> String {
        format!("{}\n", self.value)
    }
}

impl Type {
    /// Whether a response with this status is a result. A missing key is one.
    pub fn is_result(self, status: StatusCode) -> bool {
        status.is_success()
            || (status == StatusCode::NOT_FOUND && matches!(self, Type::Key | Type::Keyprefix))
    }

    /// Decodes a response that is a result.
    pub fn decode(
        self,
        status: StatusCode,
        headers: &HeaderMap,
        body: &[u8],
    ) -> serde_json::Result<Found> {
        let index = headers
            .get(INDEX)
            .and_then(|value| value.to_str().ok()?.parse().ok())
            .filter(|index| *index > 0);
        let index = index.ok_or_else(|| serde_json::Error::custom("the response has no index"))?;
        let value = match self {
            _ if status == StatusCode::NOT_FOUND => Value::Null,
            Type::Key => json!(keys(body)?.first()),
            Type::Keyprefix => keys(body)?.into(),
            _ => serde_json::from_slice(body)?,
        };
        Ok(Found { index, value })
    }
}

/// A type with its parameters.
#[derive(Debug, Args)]
pub struct Query {
    /// What to watch
    #[arg(long = "type", value_enum)]
    pub kind: Type,
    /// Key, for type key
    #[arg(long)]
    pub key: Option<String>,
    /// Key prefix, for type keyprefix
    #[arg(long)]
    pub prefix: Option<String>,
    /// Name of the service
    #[arg(long)]
    pub service: Option<String>,
    /// Watch only instances with this tag; may be repeated
    #[arg(long)]
    pub tag: Vec<String>,
    /// Watch only instances whose checks are passing
    #[arg(long)]
    pub passingonly: bool,
    /// Watch only checks with this status: passing, warning, critical or any
    #[arg(long)]
    pub state: Option<String>,
    /// Watch only events with this name
    #[arg(long)]
    pub name: Option<String>,
    /// Watch only rows that match this expression
    #[arg(long, value_name = "EXPRESSION")]
    pub filter: Option<String>,
}

/// Why parameters do not form a query.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// A required parameter is missing.
    #[error("this watch type requires {0}")]
    Missing(&'static str),
    /// A watch of checks has both a service and a state.
    #[error("Cannot specify service and state")]
    ServiceAndState,
}

impl Query {
    /// Returns the path and parameters of the request that this watch repeats, without the index
    /// that makes it a blocking query.
    pub fn target(&self) -> Result<Target, QueryError> {
        let filter = self.filter.as_deref();
        Ok(match self.kind {
            Type::Key => key_target(needed("key", self.key.as_ref())?),
            Type::Keyprefix => {
                key_target(needed("prefix", self.prefix.as_ref())?).flag("recurse", true)
            }
            Type::Services => Target::new("/v1/catalog/services").maybe("filter", filter),
            Type::Nodes => Target::new("/v1/catalog/nodes").maybe("filter", filter),
            Type::Service => {
                let target = Target::of(
                    "/v1/health/service/",
                    needed("service", self.service.as_ref())?,
                );
                let target = self
                    .tag
                    .iter()
                    .fold(target, |target, tag| target.parameter("tag", tag));
                target
                    .parameter_if("passing", "1", self.passingonly)
                    .maybe("filter", filter)
            }
            Type::Checks => match (&self.service, &self.state) {
                (Some(_), Some(_)) => return Err(QueryError::ServiceAndState),
                (Some(service), None) => {
                    Target::of("/v1/health/checks/", service).maybe("filter", filter)
                }
                (None, state) => Target::of("/v1/health/state/", state.as_deref().unwrap_or("any"))
                    .maybe("filter", filter),
            },
            Type::Event => Target::new("/v1/event/list").maybe("name", self.name.as_deref()),
            Type::ConnectRoots => Target::new("/v1/agent/connect/ca/roots"),
            Type::ConnectLeaf => Target::of(
                "/v1/agent/connect/ca/leaf/",
                needed("service", self.service.as_ref())?,
            ),
        })
    }

    /// A parameter that is set and has no effect with this type.
    pub fn unused(&self) -> Option<&'static str> {
        let parameters: [(&str, bool, &[Type]); 8] = [
            ("key", self.key.is_some(), &[Type::Key]),
            ("prefix", self.prefix.is_some(), &[Type::Keyprefix]),
            (
                "service",
                self.service.is_some(),
                &[Type::Service, Type::Checks, Type::ConnectLeaf],
            ),
            ("tag", !self.tag.is_empty(), &[Type::Service]),
            ("passingonly", self.passingonly, &[Type::Service]),
            ("state", self.state.is_some(), &[Type::Checks]),
            ("name", self.name.is_some(), &[Type::Event]),
            (
                "filter",
                self.filter.is_some(),
                &[Type::Services, Type::Nodes, Type::Service, Type::Checks],
            ),
        ];
        parameters
            .into_iter()
            .find(|(_, is_set, types)| *is_set && !types.contains(&self.kind))
            .map(|(name, ..)| name)
    }
}

fn needed<'a>(name: &'static str, value: Option<&'a String>) -> Result<&'a str, QueryError> {
    value
        .map(String::as_str)
        .filter(|text| !text.is_empty())
        .ok_or(QueryError::Missing(name))
}

/// Consul's handlers get `Session` also when it is empty.
fn keys(body: &[u8]) -> serde_json::Result<Vec<Value>> {
    let with_session = |key: &KvShown| {
        let mut shown = json!(key);
        shown["Session"] = json!(key.session);
        shown
    };
    Ok(serde_json::from_slice::<Vec<KvShown>>(body)?
        .iter()
        .map(with_session)
        .collect())
}

/// A leading slash is no part of the key, so that the prefix `/` stands for all keys.
fn key_target(key: &str) -> Target {
    Target::of("/v1/kv/", key.strip_prefix('/').unwrap_or(key))
}
