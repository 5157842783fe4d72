//! Finds the servers of a cluster, so that the bridge does not depend on the one that it was given.

use std::collections::BTreeSet;
use std::time::Duration;

use callboard::internal::ClientExt as _;
use callboard_common::consul_client::is_loopback;
use callboard_common::target::Target;
use callboard_proto::bridge::{FORWARDED, PAIRING, PARAMETER, Side};
use futures_util::future::join_all;
use http::Method;
use tokio::time::timeout;

use super::context::{Context, verify_pairing};
use crate::error::Error;
use crate::remote::Remote;

/// How long a single agent may take. The bridge goes on without it.
pub(super) const AGENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Does the same at every agent of a cluster, and returns the results by URL.
pub(super) async fn at_each<T>(
    remote: &Remote,
    urls: impl IntoIterator<Item = String>,
    work: impl AsyncFn(&Remote) -> Result<T, Error>,
) -> Vec<(String, Result<T, Error>)> {
    let at = async |url: &String| {
        let late = |_| callboard::Error::Timeout {
            doing: "asking an agent".to_owned(),
            server: url.clone(),
            after: AGENT_TIMEOUT,
        };
        timeout(AGENT_TIMEOUT, work(&remote.at(std::slice::from_ref(url))?))
            .await
            .map_err(late)?
    };
    join_all(
        urls.into_iter()
            .map(async |url| (url.clone(), at(&url).await)),
    )
    .await
}

/// The addresses at which the servers talk to each other.
pub(super) async fn peers(remote: &Remote) -> Result<BTreeSet<String>, Error> {
    remote
        .json("listing the servers", Target::new("/v1/status/peers"))
        .await
}

/// Adds the addresses that earlier bridges of the move have used. Those that now lead elsewhere are
/// left out; a given one is an error then.
pub(super) async fn with_known(
    given: &Remote,
    known: &[String],
    id: &str,
    side: Side,
) -> Result<Remote, Error> {
    let mut urls = given.urls();
    let is_https = |url: &String| url.starts_with("https://");
    let all = urls
        .iter()
        .chain(known)
        .filter(|url| is_https(url) == is_https(&urls[0]))
        .cloned();

    for (url, result) in at_each(given, BTreeSet::from_iter(all), async |agent| {
        verify_pairing(agent, id, side).await
    })
    .await
    {
        match (
            result.err().filter(|error| !error.is_transient()),
            urls.contains(&url),
        ) {
            (Some(error), true) => return Err(error),
            (None, false) => urls.push(url),
            _ => {}
        }
    }
    given.at(&urls)
}

/// Adds the servers that serve the API on the same port as the first address. No cluster publishes
/// that port.
pub(super) async fn with_peers(remote: &Remote) -> Result<Remote, Error> {
    let all = peers(remote).await?;
    let mut urls = remote.urls();

    let first = &remote.client.servers()[0];
    let scheme = if first.is_https() { "https" } else { "http" };
    let port = first.authority().rsplit(':').next().unwrap_or_default();
    let hosts = all.iter().filter_map(|peer| Some(peer.rsplit_once(':')?.0));
    let guesses = hosts
        .map(|host| format!("{scheme}://{host}:{port}"))
        .filter(|url| !urls.contains(url));

    // The token is sent only after an address has proved to be one of this cluster.
    let results = at_each(&remote.with_token(""), BTreeSet::from_iter(guesses), peers).await;
    urls.extend(
        results
            .into_iter()
            .filter(|(_, seen)| seen.as_ref().is_ok_and(|seen| *seen == all))
            .map(|(url, _)| url),
    );
    remote.at(&urls)
}

/// Has Callboard's servers forward requests if all of them reach Consul. Otherwise returns why they
/// do not.
pub(super) async fn start_forwarding(context: &Context<'_>) -> Result<Option<String>, Error> {
    if context.state.borrow().forwards {
        return Ok(None);
    }

    // A loopback address leads to Consul only from the host of the bridge.
    let own = context.callboard();
    let all = peers(own).await?;
    let is_spread = all.len() > 1 && !all.iter().all(|peer| is_loopback(peer));
    if is_spread && context.consul().urls().iter().all(|url| is_loopback(url)) {
        return Ok(Some(
            "Consul is known only by a loopback address; add another to -from".to_owned(),
        ));
    }

    // An agent that is down does not hold up the move.
    for (_, result) in at_each(own, own.urls(), probe_forwarding).await {
        match result {
            Ok(()) | Err(Error::Request(callboard::Error::Unreachable { .. })) => {}
            Err(error @ Error::Settings(_)) => return Err(error),
            Err(error) => return Ok(Some(error.to_string())),
        }
    }

    context
        .update(|state| state.forwards = true)
        .await
        .map(|()| None)
}

/// Has an agent of Callboard forward one read to Consul.
async fn probe_forwarding(agent: &Remote) -> Result<(), Error> {
    let target = Target::of("/v1/kv/", PAIRING).parameter(PARAMETER, Side::Consul);
    let response = agent
        .client
        .raw()
        .request(Method::GET, target.as_str(), "")
        .await?;

    // An agent that does not know the move yet responds from its own keys.
    if response
        .success("asking Consul")?
        .header(FORWARDED)
        .is_none()
    {
        return Err(Error::Settings(
            "a Callboard server did not forward the request to Consul".to_owned(),
        ));
    }
    Ok(())
}
