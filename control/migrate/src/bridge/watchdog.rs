//! Makes mirrored hosts critical when no bridge updates them.
//!
//! Rows in Consul's catalog never expire, so every known agent of each side does this: an HTTP
//! check sends a transaction to the agent itself. The transaction fails while the key of [`ALIVE`]
//! exists. After that it succeeds once.
//!
//! Consul runs every operation of a transaction that fails, and its rollback keeps the lock delay
//! of each session that an operation has ended. So the transaction adds the check [`STALE`], on
//! which no session depends. The next bridge removes it.

use std::collections::{BTreeMap, BTreeSet};

use callboard_common::target::Target;
use callboard_proto::bridge::{BRIDGE, Side};
use serde_json::{Value, json};

use super::lease::{ALIVE, Lease};
use super::report::{Finding, Round};
use super::{mask, servers};
use crate::error::Error;
use crate::hosts::MIRRORED;
use crate::json::{digest, rows, text};
use crate::remote::Remote;
use crate::{hosts, store};

/// The number of nodes in one transaction, which has three further operations.
const NODES: usize = 60;
/// The prefix of the keys without which a transaction fails.
const ARMED: &str = "callboard-bridge/armed/";
/// The critical check of a mirror that no bridge updates.
pub(super) const STALE: &str = "callboard-bridge:stale";
const DOING: &str = "setting up the watchdog";

/// The check of a mirrored node. It takes the place of `serfHealth`, for which Consul would reap a
/// node without a member.
pub(super) fn host_check(node: &str, status: &str, output: &str) -> Value {
    json!({
        "Node": node,
        "CheckID": BRIDGE,
        "Name": "Mirrored host",
        "Status": status,
        "Output": output,
    })
}

fn stale_check(node: &str) -> Value {
    json!({
        "Node": node,
        "CheckID": STALE,
        "Name": "Outdated mirror",
        "Status": "critical",
        "Notes": MIRRORED,
        "Output": "No bridge updates this host",
    })
}

/// What the watchdogs of one side do.
#[derive(Clone, PartialEq)]
pub(super) struct Cover {
    /// The nodes that become critical.
    pub(super) mirrors: BTreeSet<String>,
    /// The nodes that become visible again, because their stand-ins fail.
    pub(super) masked: BTreeSet<String>,
    pub(super) secret: Option<String>,
}

impl Cover {
    /// The bodies of the transactions, by an id that changes with them.
    fn transactions(&self) -> BTreeMap<String, String> {
        let failed = self.mirrors.iter().map(|node| stale_check(node));
        let failed = failed.map(|check| json!({"Check": {"Verb": "set", "Check": check}}));
        let writes = Vec::from_iter(
            failed.chain(
                self.masked
                    .iter()
                    .map(|node| mask::operation("delete", node)),
            ),
        );

        writes
            .chunks(NODES)
            .map(|writes| self.transaction(writes))
            .collect()
    }

    /// The id and the body of the transaction with these writes.
    fn transaction(&self, writes: &[Value]) -> (String, String) {
        let id = format!(
            "{:016x}",
            digest(&[json!([writes, self.secret]).to_string().as_bytes()])
        );

        // The guards make a transaction fail while a bridge is alive, and after it has succeeded
        // once, because it deletes the key that arms it.
        let armed = format!("{ARMED}{id}");
        let guards = [
            ("check-not-exists", ALIVE),
            ("get", &armed),
            ("delete", &armed),
        ];
        let guards = guards.map(|(verb, key)| json!({"KV": {"Verb": verb, "Key": key}}));
        (id, json!([&guards, writes].concat()).to_string())
    }
}

/// Brings the watchdogs of a side up to date, and reports those that do not work. A watchdog is an
/// agent's HTTP check that keeps sending a transaction. It fails while the bridge holds the key
/// `ALIVE`; after that it marks the mirrored hosts as critical.
pub(super) async fn arm(
    remote: &Remote,
    side: Side,
    cover: &Cover,
    alive: &Lease,
    round: &mut Round,
) -> Result<(), Error> {
    // A transaction is *armed* by a key with its id, without which it fails. So the key of a new
    // one is written before the agents get it.
    let transactions = cover.transactions();
    let armed: BTreeMap<String, bool> = store::load_all(remote, ARMED).await?;
    for id in transactions.keys().filter(|id| !armed.contains_key(*id)) {
        // A user may have deleted the bridge's keys, and the watchdog would then act at once.
        alive.hold(ALIVE, &true).await?;
        store::save(remote, &format!("{ARMED}{id}"), &true).await?;
    }

    let register =
        async |agent: &Remote| register(agent, cover.secret.as_deref(), &transactions).await;
    let results = servers::at_each(remote, remote.urls(), register).await;

    // Outdated transactions lose their keys, which disarms them even at agents that were not
    // reached.
    for id in armed.keys().filter(|id| !transactions.contains_key(*id)) {
        store::erase(remote, &format!("{ARMED}{id}")).await?;
    }

    // One working watchdog is enough, so the failures of others are only notes.
    let finding = if results.iter().any(|(_, result)| result.is_ok()) {
        Finding::Note
    } else {
        Finding::Refused
    };
    for (url, error) in results
        .iter()
        .filter_map(|(url, result)| Some((url, result.as_ref().err()?)))
    {
        round.add(
            finding,
            format!("the watchdog in {side} does not work at {url}: {error}"),
        );
    }

    // With one address, a single failed agent would take the only watchdog with it.
    if results.len() == 1 && servers::peers(remote).await?.len() > 1 {
        let flag = ["-from", "-http-addr"][side];
        round.add(
            Finding::Note,
            format!("the bridge depends on one agent of {side}; list all servers in {flag}"),
        );
    }
    Ok(())
}

/// Registers the watchdog at one agent: for each transaction, an HTTP check that sends it to the
/// agent itself. If the agent already has these checks, fails if one of them does not work.
async fn register(
    agent: &Remote,
    secret: Option<&str>,
    transactions: &BTreeMap<String, String>,
) -> Result<(), Error> {
    let bridge_checks =
        Target::new("/v1/agent/checks").parameter("filter", format!("ServiceID == \"{BRIDGE}\""));
    let present: BTreeMap<String, Value> = agent.json(DOING, bridge_checks).await?;
    let check_id = |id: &String| format!("{BRIDGE}:{id}");

    // While a bridge is alive, a working check reports that its transaction failed at one of the
    // bridge's keys, whose names contain `BRIDGE`. Any other output means that the check does not
    // get that far. A rate limit says nothing: the bridge's own requests use it up, and they end
    // when the watchdog is needed.
    if present
        .keys()
        .cloned()
        .eq(transactions.keys().map(check_id))
    {
        let outputs = present.values().map(|check| text(check, "Output"));
        return outputs
            .filter(|output| !output.is_empty() && !output.contains(": 429 "))
            .find(|output| !output.contains(BRIDGE))
            .map_or(Ok(()), |output| Err(Error::Failed(output)));
    }

    let url = format!(
        "{}{}",
        agent.urls()[0],
        agent.complete(Target::new("/v1/txn")).as_str()
    );
    let checks = transactions.iter().map(|(id, body)| {
        json!({
            "CheckID": check_id(id),
            "Name": "Watchdog of the bridge",
            "Notes": "Critical with status 409 is the normal state of this check.",
            "HTTP": url,
            "Method": "PUT",
            "Header": secret.map(|secret| json!({"X-Consul-Token": [secret]})),
            "Body": body,
            "Interval": "5s",
            // The agent calls itself, and its checks do not trust its own CA by default.
            "TLSSkipVerify": true,
        })
    });

    let target =
        Target::new("/v1/agent/service/register").parameter("replace-existing-checks", true);
    agent
        .put_json(
            DOING,
            target,
            &json!({"Name": BRIDGE, "Checks": Value::from_iter(checks)}),
        )
        .await
        .map(drop)
}

/// Removes the watchdogs, the checks that act when the bridge dies, from the agents at `urls`.
/// Returns a line for each one that could not be removed.
pub(super) async fn remove(remote: &Remote, urls: Vec<String>) -> Result<Vec<String>, Error> {
    let doing = "removing it";
    // Without these keys, a watchdog that cannot be removed does nothing.
    store::erase(remote, ARMED).await?;
    let remove = async |agent: &Remote| remove_at(agent, doing).await;
    let results = servers::at_each(remote, urls, remove).await;

    // An agent that was not reached has left its service in the catalog.
    for row in rows(
        remote
            .json(doing, Target::of("/v1/catalog/service/", BRIDGE))
            .await?,
    ) {
        hosts::deregister(remote, &json!({"Node": row["Node"], "ServiceID": BRIDGE})).await?;
    }
    Ok(results
        .into_iter()
        .filter_map(|(url, result)| Some(format!("the watchdog at {url}: {}", result.err()?)))
        .collect())
}

/// Deregisters the watchdogs' service at one agent.
async fn remove_at(agent: &Remote, doing: &str) -> Result<(), Error> {
    let removed = agent
        .put(
            doing,
            Target::of("/v1/agent/service/deregister/", BRIDGE),
            "",
        )
        .await;

    // Versions differ in their response for a service that is already gone, so an error counts
    // only if the agent still lists the service.
    let services: BTreeMap<String, Value> =
        agent.json(doing, Target::new("/v1/agent/services")).await?;
    if services.contains_key(BRIDGE) {
        removed.map(drop)
    } else {
        Ok(())
    }
}
