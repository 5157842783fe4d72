//! Replays the scenes that `tests/install/docker/recording.rs` has recorded from a real engine.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use serde_json::Value;
use tempfile::TempDir;

const RECORDED: &str = include_str!("../../../sidecar/src/docker/recorded.jsonl");

pub(super) struct Engine {
    directory: TempDir,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    scene: Value,
    /// The lines of all events so far.
    events: String,
    subscribers: Vec<UnixStream>,
    is_away: bool,
    /// The end of the name of a container whose requests get no response, and those requests.
    stuck: Option<(String, Vec<UnixStream>)>,
    /// The requests that are not in the recording.
    unknown: Vec<String>,
}

impl Engine {
    pub(super) fn at(scene: &str) -> Engine {
        let engine = Engine {
            directory: tempfile::tempdir().expect("creating a directory succeeds"),
            state: Arc::default(),
        };
        engine.play(scene);

        let listener = UnixListener::bind(engine.socket()).expect("binding succeeds");
        let state = Arc::clone(&engine.state);
        std::thread::spawn(move || {
            for client in listener.incoming() {
                // Tests kill the client at any moment.
                let _ = respond(client.expect("accepting succeeds"), &state);
            }
        });
        engine
    }

    pub(super) fn socket(&self) -> PathBuf {
        self.directory.path().join("sock")
    }

    pub(super) fn url(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    /// Gives a container of this scene a passing `HEALTHCHECK`, so that nothing connects to its
    /// recorded address.
    pub(super) fn give_health_check(&self, name: &str) {
        let mut state = self.state.lock().expect("no thread has panicked");
        let mut inspected = state.scene["inspected"]
            .as_array_mut()
            .expect("a list")
            .iter_mut();
        let container =
            inspected.find(|it| it["Name"].as_str().is_some_and(|it| it.ends_with(name)));
        container.expect(name)["State"]["Health"] = serde_json::json!({"Status": "healthy"});
    }

    /// Hangs for one container, as an engine does while that has a stuck mount.
    pub(super) fn hang_for(&self, name: &str) {
        let mut state = self.state.lock().expect("no thread has panicked");
        state.stuck = Some((name.to_owned(), Vec::new()));
    }

    /// Goes to a scene, and sends its events.
    pub(super) fn play(&self, name: &str) {
        let mut scenes = RECORDED
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).expect("a scene is JSON"));
        let scene = scenes.find(|scene| scene["scene"] == name).expect(name);

        let mut state = self.state.lock().expect("no thread has panicked");
        for event in scene["events"].as_array().expect("a list") {
            let line = format!("{event}\n");
            state
                .subscribers
                .retain_mut(|client| client.write_all(line.as_bytes()).is_ok());
            state.events.push_str(&line);
        }
        state.scene = scene;
    }

    pub(super) fn set_away(&self, is_away: bool) {
        let mut state = self.state.lock().expect("no thread has panicked");
        state.is_away = is_away;
        state.subscribers.clear();
        state.events.clear();
    }

    pub(super) fn unknown_requests(&self) -> Vec<String> {
        self.state
            .lock()
            .expect("no thread has panicked")
            .unknown
            .clone()
    }
}

fn respond(mut client: UnixStream, state: &Mutex<State>) -> std::io::Result<()> {
    let lines = BufReader::new(&client).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let state = &mut *state.lock().expect("no thread has panicked");
    let Some(request) = head.first().filter(|_| !state.is_away) else {
        return Ok(());
    };

    let ok = "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n";
    let words: Vec<&str> = request.split([' ', '/', '?']).collect();
    let body = match words[..] {
        ["GET", "", "info", ..] => Some(&state.scene["info"]),
        ["GET", "", "containers", "json", ..] => Some(&state.scene["list"]),
        ["GET", "", "containers", id, "json", ..] => {
            let mut inspected = state.scene["inspected"].as_array().expect("a list").iter();
            inspected.find(|container| container["Id"] == id)
        }
        ["GET", "", "events", ..] => {
            write!(client, "{ok}{}", state.events)?;
            state.subscribers.push(client);
            return Ok(());
        }
        _ => {
            state.unknown.push(request.clone());
            None
        }
    };

    let name = body
        .and_then(|body| body["Name"].as_str())
        .unwrap_or_default();
    if let Some((stuck, waiting)) = &mut state.stuck
        && name.ends_with(&*stuck)
    {
        waiting.push(client);
        return Ok(());
    }

    match body {
        Some(body) => client.write_all(format!("{ok}{body}").as_bytes()),
        None => client.write_all(b"HTTP/1.1 404 Not Found\r\nConnection: close\r\n\r\n"),
    }
}
