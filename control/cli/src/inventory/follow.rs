//! Repeats a blocking query until a signal ends the command.

use std::time::Duration;

use bytes::Bytes;
use callboard_proto::api::meta::INDEX;
use http::Method;
use serde::de::DeserializeOwned;
use tokio::signal::unix::SignalKind;
use tokio::time::{Instant, sleep_until};

use crate::client::{Api, TIMEOUT, Target, decode, success};
use crate::error::{CommandResult, Failure, Kind};
use crate::flags::listen;
use crate::output::{print_error, print_note};

/// The minimum time between two reads, which limits the load of a registry that changes all the
/// time.
const ROUND_MIN: Duration = Duration::from_millis(500);

/// Repeats a blocking query for `target`, and calls `each` with every response, until a signal ends
/// the command. Once the first read has succeeded, only a refused token is an error. Other failed
/// reads are retried, because the agent may restart.
pub(super) async fn follow<T: DeserializeOwned>(
    api: &Api,
    target: Target,
    mut each: impl FnMut(T) -> Result<(), Failure>,
) -> CommandResult {
    let mut terminate = listen(SignalKind::terminate())?;
    let mut interrupt = listen(SignalKind::interrupt())?;
    let rounds = async {
        let (first, index) = read(api, &target, None).await?;
        each(first)?;

        // The index is `None` after a failed read, so that the next one does not block, and an
        // outage is reported once.
        let mut index = Some(index);
        loop {
            let next = Instant::now() + ROUND_MIN;
            match read(api, &target, index.as_deref()).await {
                Ok((value, later)) => {
                    if index.replace(later).is_none() {
                        print_note("The agent responds again");
                    }
                    each(value)?;
                }
                Err(failure) if failure.kind == Kind::Denied => return Err(failure),
                Err(failure) => {
                    if index.take().is_some() {
                        print_error(
                            &failure.hint("retrying until the agent responds; Ctrl-C stops"),
                        );
                    }
                }
            }
            sleep_until(next).await;
        }
    };

    tokio::select! {
        failed = Box::pin(rounds) => failed,
        _ = terminate.recv() => Ok(0),
        _ = interrupt.recv() => Ok(0),
    }
}

async fn read<T: DeserializeOwned>(
    api: &Api,
    target: &Target,
    index: Option<&str>,
) -> Result<(T, String), Failure> {
    let doing = "watching";
    let target = target
        .clone()
        .maybe("index", index)
        .parameter("wait", format!("{}s", TIMEOUT.as_secs() / 2));
    let answer = success(
        doing,
        api.ask(Method::GET, target, Bytes::new(), TIMEOUT).await?,
    )?;
    Ok((
        decode(doing, &answer)?,
        answer.header(INDEX).unwrap_or_default().to_owned(),
    ))
}
