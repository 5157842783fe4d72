//! Changes the side that leads.
//!
//! Requests at Callboard wait while the phase is [`Phase::Switching`]. A bridge that finds this
//! phase completes the cutover.

use callboard_proto::bridge::{DRAIN, Phase, Side};
use tokio::time::sleep;

use super::context::Context;
use super::copier::{Copiers, Scope};
use super::lease::destroy_session;
use super::locks::{self, HeldLock};
use super::request::Response;
use crate::error::Error;

/// Why the cutover should not happen, after rounds over everything.
async fn objection(context: &Context<'_>, to: Side, force: bool) -> Result<Option<String>, Error> {
    if to == Side::Consul
        && let Some(HeldLock { key, .. }) =
            locks::held_in_callboard(context.callboard()).await?.first()
    {
        return Ok(Some(format!(
            "key {key} is locked, and sessions cannot move to Consul; stop its holder first"
        )));
    }
    let report = context.report.borrow();
    let differs = report.data_differs() && !force;
    Ok(differs.then(|| {
        format!(
            "the sides differ; resolve that, or keep the rows of {to} with -force\n{}",
            report.details()
        )
    }))
}

/// Compares everything, and returns why the cutover should not happen, also if that fails.
async fn refusal(
    context: &Context<'_>,
    copiers: &Copiers<'_>,
    to: Side,
    force: bool,
) -> Option<String> {
    let check = async {
        copiers.rounds(Scope::Everything).await?;
        objection(context, to, force).await
    };
    check.await.unwrap_or_else(|error| Some(error.to_string()))
}

/// Makes `to` the side that leads. An error leaves the phase unknown, so the bridge must begin
/// again.
pub(super) async fn run(
    context: &Context<'_>,
    copiers: &Copiers<'_>,
    to: Side,
    force: bool,
) -> Result<Response, Error> {
    if context.phase() == Phase::Leading(to) {
        return Ok(Ok(format!("{to} leads")));
    }

    // The first comparison runs while requests are still served, so that a refusal delays none,
    // and the second has little left to copy.
    if let Some(reason) = refusal(context, copiers, to, force).await {
        return Ok(Err(reason));
    }

    // From here on requests wait. Those under way get time to end before the last comparison.
    context
        .update(|state| state.phase = Phase::Switching(to))
        .await?;
    sleep(DRAIN).await;
    if let Some(reason) = refusal(context, copiers, to, force).await {
        context
            .update(|state| state.phase = Phase::Leading(to.other()))
            .await?;
        return Ok(Err(reason));
    }

    complete(context, copiers, to, force).await?;
    Ok(Ok(format!("{to} leads")))
}

/// Continues the cutover of an earlier bridge.
pub(super) async fn resume(context: &Context<'_>, copiers: &Copiers<'_>) -> Result<(), Error> {
    let Phase::Switching(to) = context.phase() else {
        return Ok(());
    };
    sleep(DRAIN).await;
    copiers.rounds(Scope::Everything).await?;
    match objection(context, to, true).await? {
        Some(_) => {
            context
                .update(|state| state.phase = Phase::Leading(to.other()))
                .await
        }
        None => complete(context, copiers, to, false).await,
    }
}

/// Completes a cutover: hands the locks over to the side `to`, and then makes it the leader.
async fn complete(
    context: &Context<'_>,
    copiers: &Copiers<'_>,
    to: Side,
    force: bool,
) -> Result<(), Error> {
    // No round may run while the leading side changes.
    let mut paused = copiers.pause().await;
    let [key_copier, ..] = &mut paused;
    let mut carried = Vec::new();
    match to {
        Side::Callboard => {
            carried = locks::carry_over(context, &key_copier.keys[Side::Consul]).await?;
        }
        Side::Consul => {
            locks::give_back(context).await?;
            // A key that Callboard has deleted stays in Consul while the bridge locks it there.
            // Those locks have just ended, so this round deletes such keys.
            key_copier.round(Scope::Everything).await?;
        }
    }

    // The phase is stored after the locks have moved: with it, requests are served again.
    context
        .update(|state| state.phase = Phase::Leading(to))
        .await?;
    context.say(&format!("{to} leads"));

    // With `force`, the rows of the new leader replace those that are in conflict.
    for copier in paused.iter_mut().filter(|_| force) {
        copier.yield_conflicts().await?;
        copier.round(Scope::Everything).await?;
    }
    drop(paused);

    // The carried sessions live on in Callboard, so their originals in Consul end.
    if !carried.is_empty() {
        // Renewals that are under way still go to Consul, and must find their session there.
        sleep(DRAIN).await;
    }
    for id in carried {
        destroy_session(context.consul(), &id).await?;
    }
    Ok(())
}
