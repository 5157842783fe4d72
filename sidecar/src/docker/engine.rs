//! The requests to the Docker engine. Its socket grants root, so all of them are GET.
//!
//! The paths name no version of the API, because engines drop old ones.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use callboard::http::StreamedResponse;
use callboard::{Cause, Client, ClientBuilder};
use callboard_proto::api::query::escape;
use http::{Method, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::container::Container;
use crate::error::Error;

const TIMEOUT: Duration = Duration::from_secs(20);

/// The events after which a registration may differ. Each run of a `HEALTHCHECK` causes three others.
const EVENT_FILTER: &str = r#"{"type": ["container", "network"], "event": ["start", "kill", "die",
    "pause", "unpause", "rename", "health_status", "connect", "disconnect"]}"#;

pub(super) struct Engine {
    client: Client,
    /// None with a proxy over TCP.
    socket: Option<PathBuf>,
}

#[derive(Deserialize)]
pub(super) struct Info {
    #[serde(rename = "ID")]
    pub(super) id: String,
    /// The name of the host.
    #[serde(rename = "Name")]
    pub(super) name: String,
}

impl Engine {
    /// Does not connect yet. The client reads no variable, so it sends no token of the registry.
    pub(super) fn new(url: &str) -> Result<Engine, Error> {
        let address = match url.split_once("://") {
            Some(("unix", _)) => url.to_owned(),
            Some(("tcp", authority)) => format!("http://{authority}"),
            _ => {
                return Err(Error::usage(format!(
                    "--engine {url:?}: expected unix:///PATH or tcp://HOST:PORT"
                )));
            }
        };

        let builder = ClientBuilder::default()
            .watch_thread(false)
            .request_timeout(TIMEOUT);
        let client = builder.server(address).build();
        Ok(Engine {
            client: client.map_err(|error| Error::Docker(error.into()))?,
            socket: url.strip_prefix("unix://").map(PathBuf::from),
        })
    }

    /// Whether the path leads to a socket that was deleted. A mount keeps the file that it was made
    /// with, so it never leads to the new socket of a restarted engine.
    pub(super) fn has_dead_socket(&self) -> bool {
        let file = self.socket.as_ref().and_then(|path| path.metadata().ok());
        file.is_some_and(|file| file.nlink() == 0)
    }

    pub(super) async fn info(&self) -> Result<Info, Cause> {
        Ok(self.get("/info").await?.ok_or("/info is not found")?)
    }

    /// The IDs of the containers that have not ended.
    pub(super) async fn list(&self) -> Result<Vec<String>, Cause> {
        #[derive(Deserialize)]
        struct Listed {
            #[serde(rename = "Id")]
            id: String,
        }

        let listed: Option<Vec<Listed>> = self.get("/containers/json").await?;
        let listed = listed.ok_or("/containers/json is not found")?;
        Ok(listed.into_iter().map(|row| row.id).collect())
    }

    /// Returns `None` if the container was removed.
    pub(super) async fn inspect(&self, id: &str) -> Result<Option<Container>, Cause> {
        self.get(&format!("/containers/{}/json", escape(id))).await
    }

    /// Begins with the events that the engine remembers, since nothing else tells that a container is
    /// being stopped.
    pub(super) async fn events(&self) -> Result<Events, Cause> {
        let target = format!("/events?since=1&filters={}", escape(EVENT_FILTER));
        let response = self
            .client
            .raw()
            .request_streamed(Method::GET, &target, "", TIMEOUT)
            .await?;
        if !response.status.is_success() {
            return Err(format!("GET /events: status {}", response.status).into());
        }
        Ok(Events {
            response,
            unread: Vec::new(),
        })
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Cause> {
        let response = self.client.raw().request(Method::GET, path, "").await?;
        if response.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        let body = response.success(&format!("GET {path}"))?.body;
        Ok(Some(serde_json::from_slice(&body)?))
    }
}

/// A stream with one line of JSON for each event.
pub(super) struct Events {
    response: StreamedResponse,
    unread: Vec<u8>,
}

impl Events {
    pub(super) async fn next(&mut self) -> Result<Event, Cause> {
        loop {
            if let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.unread.drain(..=end).collect();
                return Ok(serde_json::from_slice(&line)?);
            }
            let piece = self.response.piece().await?;
            self.unread.extend(piece.ok_or("the events have ended")?);
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Event {
    action: String,
    actor: Actor,
    #[serde(rename = "timeNano")]
    time_ns: u64,
}

#[derive(Deserialize)]
struct Actor {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Attributes")]
    attributes: Option<Attributes>,
}

#[derive(Deserialize)]
struct Attributes {
    signal: Option<String>,
}

impl Event {
    pub(super) fn container(&self) -> &str {
        &self.actor.id
    }

    pub(super) fn time(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_nanos(self.time_ns)
    }

    pub(super) fn is_start(&self) -> bool {
        self.action == "start"
    }

    /// The number of the signal that the engine has sent, if that is the event.
    pub(super) fn signal(&self) -> Option<i32> {
        let attributes = self
            .actor
            .attributes
            .as_ref()
            .filter(|_| self.action == "kill")?;
        attributes.signal.as_ref()?.parse().ok()
    }
}
