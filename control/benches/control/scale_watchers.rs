//! Ten watchers for every service of a large catalog, while each service changes once a second: the
//! time from the acknowledgement of a change to the first response of each watcher that includes
//! it.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use callboard_tests::usage::resident;
use futures_util::future::try_join_all;
use memchr::memmem;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};

use crate::client::Connection;
use crate::node::Node;
use crate::table::{Aim, Table};

/// Instances per service.
pub(crate) const INSTANCES: usize = 172;
/// Watchers per service.
const WATCHERS: usize = 10;

/// The first instance of a service shows its revision as this text and a number.
const REVISION: &str = "revision-";

/// Services whose instances are spread over ten times as many hosts.
#[derive(Clone, Copy)]
pub(crate) struct Catalog {
    pub(crate) services: usize,
}

impl Catalog {
    pub(crate) async fn register(
        self,
        at: &mut Connection,
        service: usize,
        instance: usize,
        revision: usize,
    ) -> Result<()> {
        let host = (service * INSTANCES + instance) % (self.services * 10);
        let id = format!("s{service}-{instance}");
        let address = format!("10.1.{}.{}", host / 256, host % 256);
        let version = if revision == 0 {
            "1.2.3".to_owned()
        } else {
            format!("{REVISION}{revision}")
        };
        let body = format!(
            r#"{{"Node": "host-{host}", "Address": "{address}",
                "Service": {{"ID": "{id}", "Service": "s{service}", "Port": 8080, "Tags": ["v1", "primary"],
                             "Meta": {{"version": "{version}"}}}},
                "Check": {{"CheckID": "service:{id}", "Name": "Service check", "Status": "passing", "ServiceID": "{id}"}}}}"#
        );
        let reply = at.put("/v1/catalog/register", &body).await?;
        ensure!(
            reply.status == 200,
            "registering: {}",
            String::from_utf8_lossy(reply.body)
        );
        Ok(())
    }
}

/// A stream receives the changed instance, a blocking query all instances of the service.
#[derive(Clone, Copy)]
pub(crate) enum Watch {
    Stream,
    BlockingQuery,
}

/// Returns when it first saw each revision.
type Watcher = JoinHandle<Result<Vec<Instant>>>;

pub(crate) async fn measure(
    table: &mut Table,
    nodes: &[Node],
    catalog: Catalog,
    watch: Watch,
    seconds: usize,
) -> Result<()> {
    let (name, first) = match watch {
        Watch::Stream => ("streams", 1),
        Watch::BlockingQuery => ("blocking queries", 1 + seconds),
    };
    let revisions = first..first + seconds;
    let mut watchers = Vec::new();
    for number in 0..catalog.services * WATCHERS {
        let node = nodes[number % nodes.len()].http;
        let service = number / WATCHERS;
        watchers.push(match watch {
            Watch::Stream => stream(node, service, revisions.clone()).await?,
            Watch::BlockingQuery => query(node, service, revisions.clone()).await?,
        });
    }
    let begun = Instant::now();
    let change = async |service: usize| {
        let mut due = begun + Duration::from_secs_f64(service as f64 / catalog.services as f64);
        sleep_until(due).await;
        let mut connection = Connection::open(nodes[0].http).await?;
        let mut acknowledged = Vec::new();
        for revision in revisions.clone() {
            sleep_until(due).await;
            catalog
                .register(&mut connection, service, 0, revision)
                .await?;
            acknowledged.push(Instant::now());
            due += Duration::from_secs(1);
        }
        anyhow::Ok(acknowledged)
    };
    let memory = async {
        // While all watchers are still connected.
        sleep_until(begun + Duration::from_secs(seconds as u64 - 1)).await;
        nodes
            .iter()
            .try_fold(0, |most, node| Ok(resident(node.pid())?.all.max(most)))
    };
    let (acknowledged, memory) =
        tokio::try_join!(try_join_all((0..catalog.services).map(change)), memory)?;
    let rate = (catalog.services * seconds) as f64 / begun.elapsed().as_secs_f64();
    let mut delays = Vec::new();
    for (number, watcher) in watchers.into_iter().enumerate() {
        let seen = timeout(Duration::from_secs(60), watcher)
            .await
            .context("a watcher missed a change")???;
        delays.extend(
            seen.iter()
                .zip(&acknowledged[number / WATCHERS])
                .map(|(seen, at)| seen.duration_since(*at)),
        );
    }
    delays.sort_unstable();
    let title = format!("scale, {} {name}", catalog.services * WATCHERS);
    table.add(format!("{title}: changes"), "1/s", vec![rate], Aim::None);
    for (percent, aim) in [(50, Aim::None), (95, Aim::AtMost(100.0)), (99, Aim::None)] {
        let delay = delays[delays.len() * percent / 100].as_secs_f64() * 1e3;
        table.add(format!("{title}: p{percent}"), "ms", vec![delay], aim);
    }
    table.add(
        format!("{title}: largest node"),
        "MB",
        vec![memory as f64 / 1e6],
        Aim::AtMost(600.0),
    );
    Ok(())
}

async fn query(node: SocketAddr, service: usize, revisions: Range<usize>) -> Result<Watcher> {
    let mut connection = Connection::open(node).await?;
    let path = format!("/v1/health/service/s{service}");
    let mut index = connection.get(&path).await?.index;
    Ok(tokio::spawn(async move {
        let mut seen = Vec::new();
        while seen.len() < revisions.len() {
            connection.shrink();
            let reply = connection.get(&format!("{path}?index={index}")).await?;
            ensure!(
                reply.status == 200,
                "a blocking query failed: {}",
                String::from_utf8_lossy(reply.body)
            );
            index = reply.index;
            note(reply.body, revisions.start, &mut seen)?;
        }
        Ok(seen)
    }))
}

async fn stream(node: SocketAddr, service: usize, revisions: Range<usize>) -> Result<Watcher> {
    let mut stream = TcpStream::connect(node).await?;
    let path = format!("/v1/health/service/s{service}");
    let request =
        format!("GET {path} HTTP/1.1\r\nHost: bench\r\nAccept: application/x-ndjson\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    timeout(Duration::from_secs(30), lines(&mut stream))
        .await
        .context("the stream does not begin")??;
    Ok(tokio::spawn(async move {
        let mut seen = Vec::new();
        while seen.len() < revisions.len() {
            note(&lines(&mut stream).await?, revisions.start, &mut seen)?;
        }
        Ok(seen)
    }))
}

/// Reads up to the end of a line, which ends a chunk.
async fn lines(stream: &mut TcpStream) -> Result<Vec<u8>> {
    let mut lines = Vec::with_capacity(2048);
    while !lines.ends_with(b"}\n\r\n") {
        ensure!(
            stream.read_buf(&mut lines).await? > 0,
            "the server closed a stream"
        );
    }
    Ok(lines)
}

/// Notes the present time for the revisions up to that of a response.
fn note(answer: &[u8], first: usize, seen: &mut Vec<Instant>) -> Result<()> {
    // Responses are long, and only the search from the front uses vector instructions.
    if let Some(found) = memmem::find_iter(answer, REVISION).last() {
        let rest = &answer[found + REVISION.len()..];
        let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let revision: usize = std::str::from_utf8(&rest[..digits])?.parse()?;
        seen.resize(
            seen.len().max((revision + 1).saturating_sub(first)),
            Instant::now(),
        );
    }
    Ok(())
}
