//! One address of the API: whether a program listens there, its protocol, its certificate and its
//! clock.

use std::io;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use callboard::http::Address;
use callboard_diagnosis::problems::Member;
use callboard_proto::clock::parse_date;
use http::Method;
use tokio::net::{TcpStream, UnixStream};

use crate::certificate::{Certificate, presented};
use crate::client::{ClientFlags, Target, decode, success};
use crate::error::Failure;
use crate::report_source::{ReadResult, Source as _};

/// The timeout for opening a connection.
const CONNECT_MAX: Duration = Duration::from_secs(3);
/// The timeout for a response.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// The facts about one API address.
#[derive(Debug)]
pub(super) struct ServerFacts {
    /// The address as configured.
    pub(super) address: Address,
    /// How long opening a connection took, or why there is none.
    pub(super) connected: Result<Duration, io::Error>,
    /// The certificate, or why there is no TLS; none if the address is neither `https://` nor
    /// refuses HTTP.
    pub(super) certificate: Option<Result<Certificate, String>>,
    /// The response to a request; none if there is no connection.
    pub(super) answer: Option<Result<Answer, Failure>>,
}

/// The facts taken from a response.
#[derive(Debug)]
pub(super) struct Answer {
    /// How far the server's clock is ahead of the local clock, in seconds; none if it does not
    /// send its time.
    pub(super) clock_ahead: Option<i64>,
    /// The members that it knows.
    pub(super) members: ReadResult<Vec<Member>>,
}

/// Examines one address.
pub(super) async fn examine(flags: &ClientFlags, address: &Address) -> ServerFacts {
    let start = tokio::time::Instant::now();
    let connected = connect(address).await.map(|()| start.elapsed());
    let mut facts = ServerFacts {
        address: address.clone(),
        connected,
        certificate: None,
        answer: None,
    };
    if facts.connected.is_err() {
        return facts;
    }
    let flags = flags.at(address);
    let answer = answer(&flags).await;
    // A port that refuses HTTP may expect TLS.
    if address.is_https() || answer.is_err() && !address.is_unix() {
        facts.certificate = Some(presented(&flags.settings_or_env(), address).await);
    }
    facts.answer = Some(answer);
    facts
}

/// Opens a connection and closes it.
pub(super) async fn connect(address: &Address) -> io::Result<()> {
    let opened = async {
        match address.authority().strip_prefix("unix:") {
            Some(path) => UnixStream::connect(path).await.map(drop),
            None => TcpStream::connect(address.authority()).await.map(drop),
        }
    };
    tokio::time::timeout(CONNECT_MAX, opened)
        .await
        .unwrap_or_else(|elapsed| Err(elapsed.into()))
}

/// Describes a connection error, without the OS error number.
pub(super) fn reason(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error")
        .next()
        .unwrap_or_default()
        .to_lowercase()
}

async fn answer(flags: &ClientFlags) -> Result<Answer, Failure> {
    let api = flags.api()?;
    let sent = SystemTime::now();
    let answer = api
        .client
        .raw()
        .request_within(Method::GET, "/v1/status/leader", Bytes::new(), ANSWER_MAX)
        .await?;
    let answer = success("reading the leader", answer)?;
    // Another program on this port may respond to every request.
    let _: String = decode("this is not an agent", &answer)?;
    let clock_ahead = answer
        .header("date")
        .and_then(parse_date)
        .map(|theirs| ahead(theirs, sent, SystemTime::now()));
    Ok(Answer {
        clock_ahead,
        members: api.look(Target::new("/v1/agent/members")).await?,
    })
}

/// How far a remote clock is ahead. It was read between two readings of the local clock, and
/// truncated to seconds.
fn ahead(theirs: i64, sent: SystemTime, received: SystemTime) -> i64 {
    let seconds = |time: SystemTime| {
        let since = time
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default();
        i64::try_from(since.as_secs()).unwrap_or(i64::MAX)
    };
    let first = seconds(sent);
    let last = seconds(received);
    if theirs < first {
        theirs - first
    } else {
        (theirs - last).max(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_a_server_is_compared() {
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        assert_eq!(
            (ahead(100, at(100), at(102)), ahead(101, at(100), at(102))),
            (0, 0)
        );
        assert_eq!(
            (ahead(90, at(100), at(102)), ahead(112, at(100), at(102))),
            (-10, 10)
        );
    }
}
