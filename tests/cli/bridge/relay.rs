//! Stands in front of Consul: counts its traffic, and replaces some of its responses.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use callboard_tests::http::{Connection, Reply};
use parking_lot::Mutex;

/// Gets the target of a request, and returns a status and a body in place of Consul's.
type Replace = dyn Fn(&str) -> Option<(u16, String)> + Send + Sync;

pub(super) struct Relay {
    pub(super) address: SocketAddr,
    /// The targets of the completed requests, with the bytes of both bodies.
    traffic: Arc<Mutex<Vec<(String, usize)>>>,
}

impl Relay {
    pub(super) fn start(
        to: SocketAddr,
        replace: impl Fn(&str) -> Option<(u16, String)> + Send + Sync + 'static,
    ) -> Relay {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let relay = Relay {
            address: listener.local_addr().unwrap(),
            traffic: Arc::default(),
        };
        let shared = (Arc::new(replace), Arc::clone(&relay.traffic));
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let (replace, traffic) = shared.clone();
                let mut client = BufReader::new(client);
                thread::spawn(move || {
                    while let Ok(request) = exchange(&mut client, to, &*replace) {
                        traffic.lock().push(request);
                    }
                });
            }
        });
        relay
    }

    /// The requests since the last call.
    pub(super) fn take(&self) -> Vec<(String, usize)> {
        std::mem::take(&mut self.traffic.lock())
    }
}

fn exchange(
    client: &mut BufReader<TcpStream>,
    to: SocketAddr,
    replace: &Replace,
) -> io::Result<(String, usize)> {
    let head = Vec::from_iter(
        client
            .lines()
            .map_while(Result::ok)
            .take_while(|line| !line.is_empty()),
    );
    let [method, target, _] = head
        .first()
        .map_or("", String::as_str)
        .split(' ')
        .collect::<Vec<_>>()[..]
    else {
        return Err(io::ErrorKind::UnexpectedEof.into());
    };
    let headers = head.iter().filter_map(|line| line.split_once(": "));
    let headers: BTreeMap<_, _> = headers
        .map(|(name, value)| (name.to_lowercase(), value))
        .collect();
    let mut body = vec![
        0;
        headers
            .get("content-length")
            .map_or(0, |length| length.parse().unwrap())
    ];
    client.read_exact(&mut body)?;
    let token = headers
        .get("x-consul-token")
        .map(|token| ("X-Consul-Token", *token));
    let reply = match replace(target) {
        Some((status, body)) => Reply {
            status,
            headers: Vec::new(),
            body: body.into(),
        },
        None => Connection::open(to)?
            .timeout(Duration::from_secs(600))?
            .request_with(token.as_slice(), method, target, &body)?,
    };
    let index = reply.header("X-Consul-Index").unwrap_or("1");
    let head = format!(
        "HTTP/1.1 {} -\r\nX-Consul-Index: {index}\r\nContent-Length: {}\r\n\r\n",
        reply.status,
        reply.body.len()
    );
    client
        .get_mut()
        .write_all(&[head.as_bytes(), &reply.body].concat())?;
    Ok((target.to_owned(), body.len() + reply.body.len()))
}
