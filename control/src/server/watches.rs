//! Runs the watches of the configuration, one task each.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use anyhow::Context as _;
use callboard::server::check::Context;
use callboard_api::{Api, read_locally};
use callboard_cluster::tasks::Tasks;
use callboard_common::text::printable::one_line;
use callboard_common::watch::{Found, Progress, ROUND_MIN};
use callboard_node::watch_handler::WatchDefinition;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{debug, info, warn};

/// The pause after a failed query. It does not grow, so that a watch goes on soon after a leader or
/// its token exists.
const RETRY: Duration = Duration::from_secs(2);

/// The running watches.
pub(crate) struct Watches {
    /// Weak, because the API holds the reloader, which holds this.
    api: OnceLock<Weak<Api>>,
    running: Mutex<Vec<(WatchDefinition, DropGuard)>>,
    tasks: Tasks,
    stop: CancellationToken,
}

impl Watches {
    pub(crate) fn new(tasks: Tasks, stop: CancellationToken) -> Watches {
        Watches {
            api: OnceLock::new(),
            running: Mutex::default(),
            tasks,
            stop,
        }
    }

    /// Starts the first watches.
    pub(crate) fn start(&self, api: &Arc<Api>, definitions: &[WatchDefinition]) {
        self.api.get_or_init(|| Arc::downgrade(api));
        self.apply(definitions);
    }

    /// Starts new watches and stops those that are no longer defined. The others go on, without a
    /// run of their handler.
    pub(crate) fn apply(&self, definitions: &[WatchDefinition]) {
        let Some(api) = self.api.get().and_then(Weak::upgrade) else {
            return;
        };
        let mut running = self.running.lock();
        let mut before = std::mem::take(&mut *running);
        for definition in definitions {
            if let Some(position) = before.iter().position(|(known, _)| known == definition) {
                running.push(before.swap_remove(position));
                continue;
            }
            let stop = self.stop.child_token();
            running.push((definition.clone(), stop.clone().drop_guard()));
            let api = api.clone();
            let definition = definition.clone();
            let start = move || follow(api.clone(), definition.clone(), stop.clone());
            self.tasks.restarting("watch", start);
        }
    }
}

/// Repeats the blocking query of one watch and runs its handler at each change, until `stop`.
async fn follow(api: Arc<Api>, definition: WatchDefinition, stop: CancellationToken) {
    let watch = definition.target.as_str();
    let mut progress = Progress::new(definition.kind);
    let context = Context::new();
    let mut next = Instant::now();
    let mut last_failure = None;

    loop {
        let round = async {
            // A pause between two rounds keeps a result that changes all the time from running the
            // handler without a break.
            sleep_until(next).await;
            next = Instant::now() + ROUND_MIN;
            poll(&api, &definition, progress.index()).await
        };
        let result = tokio::select! {
            // A node that stops also ends its blocking queries. `stop` is checked first, so that
            // this is not taken for a result or a failure.
            biased;
            () = stop.cancelled() => return,
            result = round => result,
        };

        let found = match result {
            Ok(found) => found,
            Err(error) => {
                let error = format!("{error:#}");
                // A lasting failure is logged once, and again only if its reason changes.
                if last_failure.as_ref() != Some(&error) {
                    warn!(watch, error, "the query of a watch failed; retrying");
                }
                next = Instant::now() + RETRY;
                last_failure = Some(error);
                continue;
            }
        };
        if last_failure.take().is_some() {
            info!(watch, "the query of a watch succeeds again");
        }

        let Some(change) = progress.advance(found) else {
            continue;
        };
        match definition.handler.run(&change, &context, &stop).await {
            Ok(Some(output)) => debug!(watch, output, "ran the handler of a watch"),
            // The node is stopping.
            Ok(None) => return,
            Err(error) => warn!(
                watch,
                error = &error as &dyn std::error::Error,
                "the handler of a watch failed"
            ),
        }
    }
}

async fn poll(api: &Api, definition: &WatchDefinition, index: u64) -> anyhow::Result<Found> {
    let target = definition
        .target
        .clone()
        .parameter_if("index", &index.to_string(), index > 0);
    let (head, body) = read_locally(api, target.as_str(), definition.token.as_ref())
        .await?
        .into_parts();
    if !definition.kind.is_result(head.status) {
        anyhow::bail!(
            "{}: {}",
            head.status,
            one_line(String::from_utf8_lossy(&body).trim())
        );
    }
    definition
        .kind
        .decode(head.status, &head.headers, &body)
        .context("unexpected response")
}
