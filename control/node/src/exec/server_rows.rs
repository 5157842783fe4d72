//! On a client agent without a copy of the registry: reads the rows of a job from a server, with
//! the agent's token.

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use callboard_cluster::acl::Acl;
use callboard_cluster::{Cluster, Error};
use callboard_proto::api::meta::{INDEX, TOKEN};
use http::{Request, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

/// How long a server may take beyond the wait of a blocked read.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// How long one blocked read waits for the end of a session.
const WAIT: Duration = Duration::from_secs(60);
/// The characters of a key that are escaped in a path.
const KEY: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.');

/// A key with the session that holds it.
pub(super) struct KeyRow {
    pub(super) value: Vec<u8>,
    pub(super) session: String,
}

/// A key in a response.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct EncodedKey {
    /// In base64; null for an empty value.
    value: Option<String>,
    session: Option<String>,
}

/// Reads a path; `None` if there is nothing. The second value is the index.
async fn get<T: DeserializeOwned>(
    cluster: &Cluster,
    acl: &Acl,
    path: &str,
    wait: Duration,
) -> Result<(Option<T>, u64), Error> {
    let failed = |reason: String| Error::Forwarded(reason.into());
    let request = Request::get(format!("/internal/http/v1/{path}"));
    let request = request
        .header(TOKEN, acl.own_token().reveal().as_bytes())
        .body(Bytes::new());
    let request = request.map_err(|error| failed(error.to_string()))?;
    let answer = cluster
        .ask_server_over_http(request, wait + ANSWER_MAX)
        .await?;

    let index = answer
        .headers()
        .get(INDEX)
        .and_then(|index| index.to_str().ok()?.parse().ok())
        .unwrap_or(0);
    match answer.status() {
        StatusCode::OK => Ok((
            Some(serde_json::from_slice(answer.body()).map_err(|error| failed(error.to_string()))?),
            index,
        )),
        StatusCode::NOT_FOUND => Ok((None, index)),
        status => Err(failed(format!(
            "{status} {}",
            String::from_utf8_lossy(answer.body())
        ))),
    }
}

/// A key, as the leader has it.
pub(super) async fn key(cluster: &Cluster, acl: &Acl, key: &str) -> Result<Option<KeyRow>, Error> {
    let path = format!("kv/{}?consistent", utf8_percent_encode(key, KEY));
    let (Some(rows), _) = get::<Vec<EncodedKey>>(cluster, acl, &path, Duration::ZERO).await? else {
        return Ok(None);
    };

    let row = rows.into_iter().next().unwrap_or_default();
    let value = BASE64_STANDARD.decode(row.value.unwrap_or_default());
    let value = value.map_err(|error| Error::Forwarded(error.to_string().into()))?;
    Ok(Some(KeyRow {
        value,
        session: row.session.unwrap_or_default(),
    }))
}

/// Whether a session exists. With the index of an earlier response, waits until that may have
/// changed.
pub(super) async fn session(
    cluster: &Cluster,
    acl: &Acl,
    id: &str,
    seen: u64,
) -> Result<(bool, u64), Error> {
    let wait = if seen > 0 { WAIT } else { Duration::ZERO };
    let id = utf8_percent_encode(id, KEY);
    let path = format!(
        "session/info/{id}?consistent&index={seen}&wait={}s",
        wait.as_secs()
    );
    let (rows, index) = get::<Option<Vec<IgnoredAny>>>(cluster, acl, &path, wait).await?;
    Ok((rows.flatten().is_some_and(|rows| !rows.is_empty()), index))
}
