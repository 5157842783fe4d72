//! What a change costs blocking queries: responses for changes that do not concern them, beside
//! Consul, and the time until 100 of them have a change, with a token each beside one for all.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use callboard_tests::samples::with_check;
use futures_util::future::try_join_all;
use serde_json::{Value, json};

use crate::client::Connection;
use crate::consul::{self, Figure};
use crate::node::Node;
use crate::table::{Aim, Table, median};
use crate::{Effort, watchers};

/// The watchers of each route, and the changes that do not concern them.
const IDLE_WATCHERS: usize = 20;
const UNRELATED_CHANGES: usize = 10;
/// The time after a change in which a watcher gets its response and asks again.
const PAUSE: Duration = Duration::from_millis(200);

const INSTANCES: usize = 172;
const TOKENS: usize = 100;
/// How many changes the watchers with tokens get in a round.
const CHANGES: usize = 5;

pub(crate) async fn measure(table: &mut Table, effort: Effort) -> Result<()> {
    let mut responses: [Figure; 6] = Default::default();
    for (side, node) in consul::start_both().await?.iter().enumerate() {
        for (figure, count) in responses.iter_mut().zip(needless_responses(node).await?) {
            figure[side].push(count as f64);
        }
    }
    for ((route, _), [ours, theirs]) in routes("").into_iter().zip(responses) {
        let name = format!("vs Consul: needless for {route}");
        table.beside(name, "responses", ours, theirs, Aim::AtMost(0.0));
    }

    tokens(table, effort).await
}

/// The routes that are watched, each with its argument.
fn routes(session: &str) -> [(&'static str, &str); 6] {
    [
        ("health/checks", "web"),
        ("health/node", "watched"),
        ("health/connect", "web"),
        ("catalog/node", "watched"),
        ("catalog/node-services", "watched"),
        ("session/info", session),
    ]
}

/// Registers an instance of the mesh, and returns the id of a new session on its node.
async fn add_rows(
    writer: &mut Connection,
    (node, service): (&str, &str),
    revision: usize,
) -> Result<String> {
    let mut instance = with_check(node, service, revision);
    instance["Service"]["Connect"] = json!({"Native": true});
    instance["Service"]["Meta"] = json!({"revision": revision.to_string()});
    writer.put_json("/v1/catalog/register", &instance).await?;

    let session = json!({"Node": node, "Checks": []});
    text_of(
        &writer.put_json("/v1/session/create", &session).await?,
        "ID",
    )
}

fn text_of(object: &Value, field: &str) -> Result<String> {
    let text = object[field].as_str().map(str::to_owned);
    text.with_context(|| format!("no {field} in {object}"))
}

/// Counts the responses for each route, while another node and another service change.
async fn needless_responses(node: &Node) -> Result<Vec<usize>> {
    let mut writer = Connection::open(node.http).await?;
    let session = add_rows(&mut writer, ("watched", "web"), 0).await?;
    add_rows(&mut writer, ("other", "other"), 0).await?;

    let end = tokio::time::Instant::now() + PAUSE * (UNRELATED_CHANGES as u32 + 10);
    let of_routes = routes(&session).map(async |(route, argument)| {
        let path = format!("/v1/{route}/{argument}");
        let watchers = (0..IDLE_WATCHERS).map(|_| count_responses(node, &path, end));
        anyhow::Ok(try_join_all(watchers).await?.into_iter().sum())
    });
    let changes = async {
        tokio::time::sleep(PAUSE * 3).await;
        for revision in 1..=UNRELATED_CHANGES {
            add_rows(&mut writer, ("other", "other"), revision).await?;
            tokio::time::sleep(PAUSE).await;
        }
        ensure!(tokio::time::Instant::now() < end, "the writes are too slow");
        Ok(())
    };
    Ok(tokio::try_join!(try_join_all(of_routes), changes)?.0)
}

async fn count_responses(node: &Node, path: &str, end: tokio::time::Instant) -> Result<usize> {
    let mut connection = Connection::open(node.http).await?;
    let mut index = connection.get(path).await?.ok()?.index;
    let mut count = 0;
    loop {
        let target = format!("{path}?index={index}");
        match tokio::time::timeout_at(end, connection.get(&target)).await {
            Ok(reply) => index = reply?.ok()?.index,
            Err(_elapsed) => return Ok(count),
        }
        count += 1;
    }
}

/// Each token has the identity of another service.
async fn tokens(table: &mut Table, effort: Effort) -> Result<()> {
    let node = Node::guarded().await?;
    let mut writer = node.connect().await?;
    for number in 0..INSTANCES {
        let instance = with_check(&format!("m{number}"), "web", 0);
        writer.put_json("/v1/catalog/register", &instance).await?;
    }

    let mut secrets = Vec::new();
    for number in 0..TOKENS {
        let token = json!({"ServiceIdentities": [{"ServiceName": format!("s{number}")}]});
        let token = writer.put_json("/v1/acl/token", &token).await?;
        secrets.push(text_of(&token, "SecretID")?);
    }

    let mut delays = Figure::default();
    let mut output = 0;
    for _ in 0..effort.rounds * CHANGES {
        for (delays, distinct) in delays.iter_mut().zip([TOKENS, 1]) {
            output += 1;
            let delay = notify(&node, &mut writer, &secrets[..distinct], output).await?;
            delays.push(delay.as_secs_f64() * 1e3);
        }
    }

    let [with_each, with_one] = delays;
    let aim = Aim::AtMost(median(&with_one) * 1.5);
    let name = "100 watchers: a token each, beside one";
    table.beside(name, "ms", with_each, with_one, aim);
    Ok(())
}

/// The time from the beginning of a write until the last watcher has its response.
async fn notify(
    node: &Node,
    writer: &mut Connection,
    secrets: &[String],
    output: usize,
) -> Result<Duration> {
    let index = writer.get("/v1/health/service/web").await?.ok()?.index;
    let mut waiting = Vec::new();
    for secret in secrets.iter().cycle().take(TOKENS) {
        waiting.push(Connection::open(node.http).await?.with_token(secret));
    }
    let mut waiting = watchers::ask(waiting, index).await?;
    watchers::await_waiters(writer, TOKENS).await?;

    let begun = Instant::now();
    let changed = with_check("m0", "web", output);
    writer.put_json("/v1/catalog/register", &changed).await?;
    try_join_all(waiting.iter_mut().map(async |watcher| {
        let reply = watcher.answer().await?.ok()?;
        ensure!(reply.index > index, "a query returned without a change");
        Ok(())
    }))
    .await?;
    Ok(begun.elapsed())
}
