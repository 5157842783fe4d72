//! The `preStop` hook of a server in Kubernetes. It holds SIGTERM back while the other servers need
//! this one: the rolling update of a StatefulSet does not wait for a pod that is down, and ignores
//! the disruption budget.

use std::time::{Duration, Instant};

use callboard_common::kubernetes::{Departure, Kubernetes};
use callboard_common::responses::quorum::Quorum;
use callboard_diagnosis::problems::read_quorum;

use crate::client::Api;
use crate::error::{Failure, Kind};

/// How often a pod that the other servers need asks whether they still do.
pub(crate) const POLL: Duration = Duration::from_secs(2);
/// How long that pod goes on without an answer. An uninstalled chart has taken its rights away.
const NEEDED_WITHOUT_ANSWER: Duration = Duration::from_secs(30);

/// Waits until the pod may stop or leave, and returns what becomes of it.
pub(crate) async fn wait_until_spared(api: &Api, pod: &str) -> Result<Departure, Failure> {
    let mut last_needed: Option<Instant> = None;
    loop {
        match judge(api, pod).await {
            Ok(Some(departure)) => return Ok(departure),
            Ok(None) => last_needed = Some(Instant::now()),
            Err(_) if last_needed.is_some_and(|at| at.elapsed() < NEEDED_WITHOUT_ANSWER) => {}
            Err(failure) => return Err(failure),
        }
        tokio::time::sleep(POLL).await;
    }
}

/// `None` while the pod has to wait.
async fn judge(api: &Api, pod: &str) -> Result<Option<Departure>, Failure> {
    // A new client each time, because the kubelet rotates the token.
    let departure = async { Kubernetes::own()?.departure(pod).await }.await;
    let departure =
        departure.map_err(|error| Failure::caused_by(Kind::Failed, "Error leaving", &error))?;

    let quorum = read_quorum(api).await?;
    let unknown = || Failure::new(Kind::Failed, "Error leaving: the voters cannot be read");
    let quorum = quorum.value().cloned().ok_or_else(unknown)?;
    let must_wait = match &departure {
        Departure::Pauses => false,
        // Only a leader can take the vote away. A server that has never joined has none.
        Departure::ScaledAway => !quorum.is_led() && !quorum.voters.is_empty(),
        Departure::Returns { stopping_first } => is_needed(quorum, pod, stopping_first),
    };
    Ok((!must_wait).then_some(departure))
}

/// Whether there is a majority only as long as this pod runs.
fn is_needed(quorum: Quorum, pod: &str, stopping_first: &[String]) -> bool {
    // One or two servers can never spare one, so waiting would not help them.
    let tolerates_failure = quorum.voters.len() > 2;
    let with_pod = quorum.stopping(|voter| stopping_first.contains(&voter.node));
    tolerates_failure
        && with_pod.has_majority()
        && !with_pod.stopping(|voter| voter.node == pod).has_majority()
}

#[cfg(test)]
mod tests {
    use callboard_common::responses::quorum::Voter;

    use super::*;

    #[test]
    fn a_server_stays_only_while_the_majority_depends_on_it() {
        // `r` responds, `s` responds and is stopping, and `d` is down.
        for (states, own, stays) in [
            ("rrs", 2, false),
            ("drs", 2, true),
            ("dds", 2, false),
            ("rrd", 2, false),
            ("drd", 2, false),
            ("rss", 2, false),
            ("rss", 1, true),
            ("drrrs", 4, false),
            ("ddrrs", 4, true),
            ("s", 0, false),
            ("", 0, false),
        ] {
            let pods = || states.chars().enumerate();
            let voter = |(ordinal, state): (usize, char)| Voter {
                node: ordinal.to_string(),
                responds: state != 'd',
                ..Voter::default()
            };
            let quorum = Quorum {
                voters: pods().map(voter).collect(),
                ..Quorum::default()
            };
            let stopping = pods().filter(|(ordinal, state)| *ordinal > own && *state == 's');
            let first: Vec<String> = stopping.map(|(ordinal, _)| ordinal.to_string()).collect();

            let is_needed = is_needed(quorum, &own.to_string(), &first);
            assert_eq!(is_needed, stays, "{states} {own}");
        }
    }
}
