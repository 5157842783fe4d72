//! The tasks of the active bridge. Each repeats its own failures, so that none holds up another.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use callboard_proto::bridge::{Phase, Side, Task};
use callboard_registry::{BridgeCommand, BridgeRequest as Request};
use futures_util::future::join_all;
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};

use super::catalog::Catalog;
use super::context::{Context, RETRY, on_both};
use super::copier::{Copiers, Scope};
use super::errand::WayToConsul;
use super::lease::Lease;
use super::report::{Finding, Round};
use super::request::Response;
use super::stand_in::StandIns;
use super::{changes, cutover, end, locks, request, servers, watchdog};
use crate::error::Error;
use crate::ledger::Part;
use crate::{defaults, row};

/// The least time between two rounds of a part.
const PAUSE: Duration = Duration::from_millis(250);
/// The time after which everything is compared without a reason.
const RESYNC: Duration = Duration::from_secs(300);
/// The time after which refused rows are tried again, and the watchdogs are checked.
const REVIEW: Duration = Duration::from_secs(30);

struct Work<'a> {
    context: &'a Context<'a>,
    copiers: Copiers<'a>,
    catalog: Mutex<Catalog<'a>>,
    /// The nodes that the watchdogs are to cover, while the bridge holds them back.
    covered: watch::Sender<Option<[watchdog::Cover; 2]>>,
    /// The leases that hold them back.
    alive: watch::Sender<Option<[Lease; 2]>>,
    /// Held while the watchdogs are written, which a command does as well as the endless loop.
    arming: Mutex<()>,
}

/// Runs all tasks of the active bridge: watching, copying, mirroring hosts, and serving servers and
/// commands. Returns the last phase of the migration when a command ends it.
pub(super) async fn run<'a>(
    context: &'a Context<'a>,
    stand_ins: &'a mut StandIns,
) -> Result<Phase, Error> {
    let work = Work {
        context,
        copiers: Copiers::open(context).await?,
        catalog: Mutex::new(Catalog::new(context, stand_ins)),
        covered: watch::Sender::new(None),
        alive: watch::Sender::new(None),
        arming: Mutex::new(()),
    };

    context
        .report
        .send_modify(|report| report.leader = Some(context.leader()));
    context.say(&format!("The bridge is active; {} leads", context.leader()));

    // These tasks never end: each retries after its own failures. `.2` only picks a result of the
    // type `Infallible`. A command ends the work, or a failure to serve the requests.
    let endless = async {
        let watches = join_all(Side::BOTH.map(|side| changes::watch(context, side)));
        let copy_loops =
            join_all([Part::Access, Part::Rules, Part::Keys].map(|part| work.copy(part)));
        tokio::join!(
            watches,
            copy_loops,
            Box::pin(work.mirror()),
            Box::pin(work.keep_watchdogs_armed())
        )
        .2
    };
    tokio::select! {
        never = Box::pin(endless) => match never {},
        Err(error) = Box::pin(work.serve_servers()) => Err(error),
        phase = Box::pin(work.serve_commands()) => phase,
    }
}

impl Work<'_> {
    /// Reports the failure of a round, and waits before the next.
    async fn failed(&self, part: Part, error: &Error) {
        self.context
            .report
            .send_modify(|report| report.fail(part, error));
        sleep(RETRY).await;
    }

    /// Waits until a round is due. Returns whether a change is the reason, and not the time since
    /// `last`.
    async fn next_round(&self, part: Part, last: Instant) -> bool {
        sleep(PAUSE).await;
        let refused = self
            .context
            .report
            .borrow()
            .count(&[part], Finding::Refused);
        let interval = if refused > 0 { REVIEW } else { RESYNC };
        let Some(left) = interval.checked_sub(last.elapsed()) else {
            return false;
        };
        timeout(left, self.context.due(part).notified())
            .await
            .is_ok()
    }

    /// Repeats the round of one part of the data.
    async fn copy(&self, part: Part) -> Infallible {
        let mut scope = Scope::Everything;
        let mut compared = Instant::now();
        loop {
            if let Err(error) = self.copiers.round(part, scope).await {
                self.failed(part, &error).await;
                continue;
            }
            if scope == Scope::Everything {
                compared = Instant::now();
            }

            // Only Callboard can name the keys that have changed.
            let has_changed = self.next_round(part, compared).await;
            scope = if has_changed && self.context.leader() == Side::Callboard {
                Scope::Changes
            } else {
                Scope::Everything
            };
        }
    }

    /// Mirrors the catalog, and begins with new leases after each failure.
    async fn mirror(&self) -> Infallible {
        loop {
            let Err(error) = self.mirror_while_alive().await;
            self.covered.send_replace(None);
            self.failed(Part::Catalog, &error).await;
        }
    }

    /// Repeats the round of the catalog. The watchdogs are held back only while it succeeds.
    async fn mirror_while_alive(&self) -> Result<Infallible, Error> {
        // The first round precedes the leases: a bridge that cannot mirror must not hold them.
        self.catalog.lock().await.round().await?;
        let [consul, callboard] =
            on_both(async |side| Lease::alive(&self.context.remotes[side]).await).await?;
        self.alive
            .send_replace(Some([consul.clone(), callboard.clone()]));

        let rounds = async {
            loop {
                let cover = Some(self.catalog.lock().await.round().await?);
                self.covered
                    .send_if_modified(|known| std::mem::replace(known, cover.clone()) != cover);
                self.next_round(Part::Catalog, Instant::now()).await;
            }
        };
        tokio::select! {
            error = consul.keep() => Err(error),
            error = callboard.keep() => Err(error),
            failed = rounds => failed,
        }
    }

    async fn keep_watchdogs_armed(&self) -> Infallible {
        let mut covered = self.covered.subscribe();
        loop {
            match self.arm_watchdogs().await {
                // They are reviewed at a change, and otherwise after the timeout.
                Ok(()) => _ = timeout(REVIEW, covered.changed()).await,
                Err(error) => {
                    self.failed(Part::Catalog, &error).await;
                    self.context.due(Part::Catalog).notify_one();
                }
            }
        }
    }

    /// Updates the watchdogs of both sides, which mark mirrored hosts as critical if the bridge
    /// dies. Also reports faults of the setup: watchdogs that do not work, datacenters that
    /// Callboard is not linked to, and servers that cannot forward writes to Consul.
    async fn arm_watchdogs(&self) -> Result<(), Error> {
        // Two calls must not interleave: each disarms the transactions that it does not know.
        let _arming = self.arming.lock().await;
        let context = self.context;

        // What to cover is unknown until the catalog is mirrored and the leases are taken.
        let Some(covers) = self.covered.borrow().clone() else {
            return Ok(());
        };
        let Some(alive) = self.alive.borrow().clone() else {
            return Ok(());
        };

        let mut round = Round::default();
        for side in Side::BOTH {
            watchdog::arm(
                &context.remotes[side],
                side,
                &covers[side],
                &alive[side],
                &mut round,
            )
            .await?;
        }

        // The remaining findings are notes, and do not stop the bridge.
        if let Some(note) =
            defaults::unlinked_datacenters(context.consul(), context.callboard()).await?
        {
            round.add(Finding::Note, format!("not carried over: {note}"));
        }
        if let Some(reason) = servers::start_forwarding(context).await? {
            round.add(
                Finding::Note,
                format!("Callboard refuses the writes that belong to Consul: {reason}"),
            );
        }
        context
            .report
            .send_modify(|report| report.advance_setup(round));
        Ok(())
    }

    /// Does the tasks for which requests wait at the servers. A server withdraws one that takes too
    /// long.
    async fn serve_servers(&self) -> Result<Infallible, Error> {
        let context = self.context;
        loop {
            let pending = row::until(context.callboard(), |board| {
                Some(board.tasks).filter(|tasks| !tasks.is_empty())
            })
            .await?;

            // Many requests may wait for the same task, which is done once for all of them.
            for task in BTreeSet::from_iter(pending.values()) {
                let done = match task {
                    Task::CopyAccess => self.copiers.round(Part::Access, Scope::Changes).await,
                    Task::CopyRules => self.copiers.round(Part::Rules, Scope::Changes).await,
                    Task::Claim(..) if context.phase() != Phase::Leading(Side::Callboard) => Ok(()),
                    Task::Claim(key, flags) => {
                        locks::claim(context, key, *flags, None).await.map(drop)
                    }
                };

                // A task that has failed stays in the row, and so is tried again.
                if let Err(error) = done {
                    context.say(&format!("a request at Callboard has to wait: {error}"));
                    sleep(RETRY).await;
                    continue;
                }
                for (id, _) in pending.iter().filter(|(_, other)| *other == task) {
                    row::change(context.callboard(), BridgeCommand::RemoveTask(id.clone())).await?;
                }
            }
        }
    }

    /// Carries out the requests of `callboard bridge` commands, one at a time, until one ends the
    /// migration. Returns the phase in which it ends.
    async fn serve_commands(&self) -> Result<Phase, Error> {
        let context = self.context;
        // Requests at Callboard wait during a cutover, so an interrupted one is completed first.
        cutover::resume(context, &self.copiers).await?;

        loop {
            let (id, request) = request::next(context.callboard()).await?;
            let response = match request {
                Request::Status => self.status(Scope::Everything).await,
                Request::Overwrite => self.status(Scope::Overwrite).await,
                Request::Move(name) => {
                    self.catalog
                        .lock()
                        .await
                        .begin_move(&name.to_lowercase())
                        .await
                }
                // After an error of a cutover the phase is unknown, so it ends this attempt.
                Request::Cutover { to, force } => {
                    Ok(Box::pin(cutover::run(context, &self.copiers, to, force)).await?)
                }
                Request::End { phase, force } => match self.prepare_end(phase, force).await {
                    Ok(()) => return Ok(phase),
                    Err(error) => Err(error),
                },
            };

            request::respond(
                context.callboard(),
                &id,
                response.unwrap_or_else(|error| Err(error.to_string())),
            )
            .await?;
        }
    }

    /// Compares everything now, and returns the report. It is a refusal if there are problems.
    async fn status(&self, scope: Scope) -> Result<Response, Error> {
        self.copiers.rounds(scope).await?;
        self.catalog.lock().await.round().await?;

        // The watchdogs can be checked only once the task that mirrors the catalog has its leases.
        if timeout(REVIEW, self.covered.subscribe().wait_for(Option::is_some))
            .await
            .is_err()
        {
            return Err(Error::failed(
                "the bridge cannot take its leases; read its output",
            ));
        }
        self.arm_watchdogs().await?;

        let report = self.context.report.borrow();
        Ok(if report.has_problems() {
            Err(report.details())
        } else {
            Ok(report.details())
        })
    }

    /// Fails if the move cannot end in this way, or if finishing it would lose writes in Consul.
    async fn prepare_end(&self, phase: Phase, force: bool) -> Result<(), Error> {
        let state = self.context.state.borrow().clone();
        let consul = WayToConsul::Direct(self.context.consul());
        end::check(consul, self.context.callboard(), &state, phase, force).await?;
        if phase != Phase::Finished || force {
            return Ok(());
        }
        self.copiers.rounds(Scope::Everything).await?;
        self.catalog.lock().await.round().await?;
        let report = self.context.report.borrow();
        if report.count(&[Part::Access, Part::Rules, Part::Keys], Finding::Conflict) > 0 {
            let text = "writes in Consul would be lost; repeat them in Callboard, or add -force";
            return Err(Error::Conflict(format!("{text}\n{}", report.details())));
        }
        Ok(())
    }
}
