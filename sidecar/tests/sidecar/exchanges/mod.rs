//! What an intermediary has to do with a message: a table of requests, what the instance must see,
//! and what the client must see.
//!
//! Each case names its rule. Both ends are plain sockets, so the bytes are those on the wire. The
//! table also runs through HAProxy, nginx and Envoy, whose differences are in `differences.rs`.

mod differences;
mod proxies;
mod sequences;
mod table;

use std::net::SocketAddr;
use std::time::Duration;

use crate::common::{Sidecar, endpoint};
use table::{CASES, Case};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// The longest wait for bytes that must come.
const PATIENCE: Duration = Duration::from_secs(5);

/// What a case is played through.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subject {
    /// The sidecar, which also has to use its own words.
    Sidecar,
    /// Another proxy, with the longest wait for it.
    Other(Duration),
}

/// Reads until a text has come, in any case of its letters. Returns false at the end of the stream
/// or of the patience.
async fn read_until(
    socket: &mut TcpStream,
    seen: &mut Vec<u8>,
    end: &str,
    patience: Duration,
) -> bool {
    let has = |seen: &[u8]| String::from_utf8_lossy(seen).to_lowercase().contains(end);
    while !has(seen) {
        match tokio::time::timeout(patience, socket.read_buf(seen)).await {
            Ok(Ok(length)) if length > 0 => {}
            _ => return false,
        }
    }
    true
}

/// Plays the instance of a case; returns what it saw.
async fn play_instance(listener: TcpListener, case: &'static Case, patience: Duration) -> String {
    let mut seen = Vec::new();
    let Ok((mut socket, _)) = listener.accept().await else {
        return String::new();
    };
    for (end, answer) in case.instance {
        if !read_until(&mut socket, &mut seen, end, patience).await {
            break;
        }
        // A proxy that refuses the response may close first.
        let _ = socket.write_all(answer.as_bytes()).await;
    }
    if !case.stays_open {
        let _ = socket.shutdown().await;
    }
    // The rest of the request, until the proxy closes or the case is over.
    let _ = tokio::time::timeout(Duration::from_millis(50), socket.read_to_end(&mut seen)).await;
    String::from_utf8_lossy(&seen).to_lowercase()
}

/// Plays a case through a proxy in front of `listener`; returns what differs from the table.
async fn play(
    proxy: SocketAddr,
    listener: TcpListener,
    case: &'static Case,
    subject: Subject,
) -> Vec<String> {
    let (says, patience) = match subject {
        Subject::Sidecar => (case.says, PATIENCE),
        Subject::Other(patience) => (&[][..], patience),
    };
    let instance = tokio::spawn(play_instance(listener, case, patience));
    let mut socket = TcpStream::connect(proxy).await.unwrap();
    let mut answer = Vec::new();
    let mut wrong = Vec::new();
    for (request, end) in case.client {
        let _ = socket.write_all(request.as_bytes()).await;
        if !read_until(&mut socket, &mut answer, end, patience).await {
            wrong.push(format!("the client did not see {end:?}"));
            break;
        }
    }
    for text in says {
        read_until(&mut socket, &mut answer, text, patience).await;
    }
    if case.client_reads_to_end {
        let _ = tokio::time::timeout(patience, socket.read_to_end(&mut answer)).await;
    }
    let answer = String::from_utf8_lossy(&answer).to_lowercase();
    drop(socket);
    let request = match case.instance.is_empty() {
        // Nothing may arrive; there is nothing to wait for.
        true if instance.is_finished() => instance.await.unwrap(),
        true => {
            instance.abort();
            String::new()
        }
        false => tokio::time::timeout(patience, instance)
            .await
            .map_or_else(|_| String::new(), Result::unwrap),
    };
    for (side, text, must, must_not) in [
        (
            "instance",
            &request,
            case.instance_sees,
            case.instance_does_not_see,
        ),
        (
            "client",
            &answer,
            case.client_sees,
            case.client_does_not_see,
        ),
        ("client", &answer, says, &[]),
    ] {
        wrong.extend(
            must.iter()
                .filter(|part| !text.contains(**part))
                .map(|part| format!("{side} misses {part:?}")),
        );
        wrong.extend(
            must_not
                .iter()
                .filter(|part| text.contains(**part))
                .map(|part| format!("{side} sees {part:?}")),
        );
    }
    if !wrong.is_empty() {
        wrong.push(format!("request {request:?}"));
        wrong.push(format!("answer {answer:?}"));
    }
    wrong
}

#[tokio::test]
async fn messages_are_forwarded_as_the_rules_say() {
    let mut failed = Vec::new();
    for case in CASES {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let sidecar = Sidecar::of("web", vec![endpoint("web-1", address)]).await;
        let wrong = play(sidecar.port("web"), listener, case, Subject::Sidecar).await;
        if !wrong.is_empty() {
            failed.push(format!(
                "{} ({}):\n    {}",
                case.name,
                case.rule,
                wrong.join("\n    ")
            ));
        }
        sidecar.end().await.unwrap();
    }
    assert!(
        failed.is_empty(),
        "{} of {} cases:\n{}",
        failed.len(),
        CASES.len(),
        failed.join("\n")
    );
}

#[tokio::test]
async fn the_edge_forwards_as_the_rules_say() {
    for case in CASES {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let web = endpoint("web-1", listener.local_addr().unwrap());
        let edge = crate::edge::start("routes = ['*=web']", vec![("web", vec![web])]).await;

        // The edge does not tell a client the sidecar's reasons.
        let port = crate::edge::port(&edge, "http");
        let wrong = play(port, listener, case, Subject::Other(PATIENCE)).await;
        assert!(wrong.is_empty(), "{}: {wrong:#?}", case.name);
        edge.end().await.unwrap();
    }
}

/// Plays a case through another proxy; returns how it behaves if that is not known.
async fn attempt(
    kind: &'static proxies::Kind,
    case: &'static Case,
    is_known: bool,
) -> Option<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = proxies::Proxy::start(kind, listener.local_addr().unwrap()).await;
    // What a proxy is known not to send is not waited for.
    let patience = if is_known { PATIENCE / 10 } else { PATIENCE };
    let wrong = play(proxy.address, listener, case, Subject::Other(patience)).await;
    (wrong.is_empty() == is_known).then(|| {
        let what = if wrong.is_empty() {
            "no difference".to_owned()
        } else {
            wrong.join("\n    ")
        };
        format!("{}: {} ({}):\n    {what}", kind.name, case.name, case.rule)
    })
}

/// Plays every case through another proxy; returns where it behaves otherwise than `differences`
/// says.
async fn compare(kind: &'static proxies::Kind) -> Vec<String> {
    let mut unexpected = Vec::new();
    for case in CASES {
        let known = differences::DIFFERENCES
            .iter()
            .find(|known| known.is_of(kind.name, case.name));
        unexpected.extend(attempt(kind, case, known.is_some()).await);
    }
    unexpected
}

/// The differences are those of the versions that the page names.
#[tokio::test]
#[ignore = "needs HAProxy, nginx and Envoy: cargo verify"]
async fn other_proxies_differ_as_documented() {
    for proxy in proxies::ALL {
        proxy.require();
    }
    let compared = proxies::ALL.iter().map(compare);
    let unexpected = futures_util::future::join_all(compared).await.concat();
    assert!(unexpected.is_empty(), "{}", unexpected.join("\n"));
}

/// Returns how a proxy handles a case, for the page.
fn cell(proxy: &str, case: &Case) -> String {
    let position = differences::DIFFERENCES
        .iter()
        .position(|difference| difference.is_of(proxy, case.name));
    position.map_or_else(|| "yes".to_owned(), |position| (position + 1).to_string())
}

#[test]
fn the_page_about_forwarding_is_up_to_date() {
    let mut page = String::from(
        "# What is forwarded, and how\n\nThe sidecar passes every case of this table, and a test \
         sends each through it. The same requests went through other\nproxies, with upgrades, \
         trailers and HTTP/1.0 enabled and without buffering. A number says that the proxy\ndoes \
         something else, which the second table describes.\n\n",
    );
    let versions = proxies::ALL
        .iter()
        .map(|kind| format!(" {} {} |", kind.title, kind.version.trim_end_matches('.')));
    page.push_str(&format!(
        "| Clause | Case |{}\n",
        versions.collect::<String>()
    ));
    page.push_str("| --- | --- | --- | --- | --- |\n");
    for case in CASES {
        let cells = proxies::ALL
            .iter()
            .map(|kind| format!(" {} |", cell(kind.name, case)));
        page.push_str(&format!(
            "| {} | {} |{}\n",
            case.rule,
            case.name,
            cells.collect::<String>()
        ));
    }
    page.push_str(
        "\n## Differences\n\n| | Proxy | What it does | What the clause says |\n| --- | --- | --- \
         | --- |\n",
    );
    for (position, difference) in differences::DIFFERENCES.iter().enumerate() {
        let titles = proxies::ALL
            .iter()
            .filter(|kind| difference.proxies.contains(&kind.name))
            .map(|kind| kind.title);
        let number = position + 1;
        let titles = titles.collect::<Vec<_>>().join(", ");
        page.push_str(&format!(
            "| {number} | {titles} | {} | {} |\n",
            difference.does, difference.clause
        ));
    }
    crate::common::check_page("tests/sidecar/exchanges/forwarding.md", &page);
}
