//! An agent whose responses are altered, for faults that a healthy node cannot show: it passes
//! reads on to a node, and changes some of them.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use callboard_tests::http::Http;
use serde_json::Value;

/// A change of a response: its path, the place in its JSON (RFC 6901), and the new value there. The
/// path `date` stands for the header `Date` of every response, and an empty place for the whole
/// response, which is 404 if it is null.
pub(crate) type Change = (&'static str, &'static str, Value);

/// The altered agent.
#[derive(Debug)]
pub(crate) struct Facade {
    /// Its address.
    pub(crate) address: SocketAddr,
    changes: Arc<Mutex<Vec<Change>>>,
}

impl Facade {
    /// Starts it in front of a node. It runs until the test ends.
    pub(crate) fn of(node: Http) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("binding to loopback succeeds");
        let address = listener
            .local_addr()
            .expect("a bound listener has an address");
        let changes = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::clone(&changes);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let changes = Arc::clone(&shared);
                std::thread::spawn(move || answer(stream, node, &changes));
            }
        });
        Self { address, changes }
    }

    /// Replaces the changes.
    pub(crate) fn alter(&self, changes: &[Change]) {
        *self.changes.lock().expect("no thread panics") = changes.to_vec();
    }
}

fn answer(mut stream: TcpStream, node: Http, changes: &Mutex<Vec<Change>>) -> io::Result<()> {
    let mut lines = BufReader::new(stream.try_clone()?).lines();
    let request = lines.next().transpose()?.unwrap_or_default();
    while lines
        .next()
        .transpose()?
        .is_some_and(|line| !line.is_empty())
    {}
    let mut words = request.split(' ');
    let (Some(method), Some(target)) = (words.next(), words.next()) else {
        return Ok(());
    };
    let reply = node.request(method, target, b"")?;
    let mut status = reply.status;
    let mut body = reply.body;
    let mut date = reply
        .headers
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case("date"))
        .map(|(_, value)| value.clone());
    let path = target.split('?').next().unwrap_or_default();
    for (changed, place, value) in changes.lock().expect("no thread panics").iter() {
        match value {
            Value::String(text) if *changed == "date" => date = Some(text.clone()),
            // Metrics are no JSON.
            Value::String(text) if *changed == path && path == "/metrics" => {
                body = text.clone().into_bytes();
            }
            Value::Null if *changed == path && place.is_empty() => {
                status = 404;
                body = Vec::new();
            }
            value if *changed == path => {
                let mut answer = serde_json::from_slice(&body).unwrap_or_default();
                set(&mut answer, place, value.clone());
                status = 200;
                body = answer.to_string().into_bytes();
            }
            _ => {}
        }
    }
    let date = date.unwrap_or_default();
    write!(
        stream,
        "HTTP/1.1 {status} -\r\nDate: {date}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
        body.len()
    )?;
    stream.write_all(&body)
}

/// Sets a value, which need not exist in an object.
fn set(answer: &mut Value, place: &str, value: Value) {
    match place.rsplit_once('/') {
        None => *answer = value,
        Some((parent, name)) => match answer.pointer_mut(parent) {
            Some(Value::Array(list)) => list[name.parse::<usize>().expect("an index")] = value,
            Some(parent) => parent[name] = value,
            None => panic!("{place} has no parent in {answer}"),
        },
    }
}
