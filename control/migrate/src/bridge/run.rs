//! The process of the bridge: becomes the active one, and begins again after a failure.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use callboard_proto::bridge::{ACTIVE, Connection, Move, PAIRING, Side};
use callboard_registry::BridgeCommand;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::context::{Context, RETRY, management_tokens, mark_consul};
use super::errand::WayToConsul;
use super::lease::Lease;
use super::report::Report;
use super::stand_in::StandIns;
use super::{begin, end, servers, work};
use crate::error::Error;
use crate::remote::Remote;
use crate::{row, store};

/// The pause between two lines of progress.
const PROGRESS: Duration = Duration::from_secs(10);

/// Runs until `stop`, or until the move has ended. `tls` has the settings with which the servers
/// reach Consul.
///
/// # Errors
/// Only for wrong settings at the start.
pub async fn run(
    consul: Remote,
    tls: Connection,
    callboard: &Remote,
    report: &watch::Sender<Report>,
    stop: impl Future,
) -> Result<(), Error> {
    let remotes = [consul, callboard.unforwarded()];
    let mut bridge = Bridge {
        remotes,
        tls,
        report,
        lease: None,
        stand_ins: StandIns::new(),
        is_first: true,
        has_seen_move: false,
    };
    let result = tokio::select! {
        result = Box::pin(bridge.run_with_retries()) => result,
        never = show_progress(report) => match never {},
        _ = stop => Ok(()),
    };
    bridge.resign().await;
    result
}

async fn show_progress(report: &watch::Sender<Report>) -> Infallible {
    loop {
        sleep(PROGRESS).await;
        let report = report.borrow();
        (report.print)(&report.summary());
    }
}

struct Bridge<'a> {
    remotes: [Remote; 2],
    tls: Connection,
    report: &'a watch::Sender<Report>,
    lease: Option<Lease>,
    stand_ins: StandIns,
    /// Whether this process has not yet seen a bridge at work.
    is_first: bool,
    has_seen_move: bool,
}

impl Bridge<'_> {
    fn say(&self, line: &str) {
        (self.report.borrow().print)(line);
    }

    /// Begins again after each failure. Only wrong settings or tokens at the start end the process.
    async fn run_with_retries(&mut self) -> Result<(), Error> {
        let mut last = String::new();
        while let Err(error) = Box::pin(self.attempt()).await {
            if self.is_first && (error.is_denial() || matches!(error, Error::Settings(_))) {
                return Err(error);
            }
            // A bridge that waits for the same reason says so once.
            if self.report.borrow().leader.is_some() || last != error.to_string() {
                last = error.to_string();
                self.say(&format!("waiting: {last}"));
            }
            self.resign().await;
            sleep(RETRY).await;
        }
        Ok(())
    }

    /// Lets another bridge take over at once.
    async fn resign(&mut self) {
        self.report.send_modify(Report::resign);
        if let Some(lease) = self.lease.take() {
            // If this fails, the lease ends with its TTL.
            let _ = timeout(RETRY, lease.release()).await;
        }
    }

    /// Waits until no other bridge is active, and then works as the active one until the move (the
    /// migration from Consul) ends or the lease is lost.
    async fn attempt(&mut self) -> Result<(), Error> {
        let callboard = &self.remotes[Side::Callboard].clone();
        let mut board = begin::stored(callboard).await?;
        // A move that was restored from a backup may belong to another cluster.
        row::require_own(&board)?;
        // Remembered across attempts, to tell a loss of data from a move that has not begun.
        self.has_seen_move |= board.state.is_some();

        // A standby checks its settings before it waits, so that a mistake shows at its start.
        if board.active.is_some() {
            let state = board.state.as_deref();
            if state.is_some_and(|state| state.phase.leader().is_some()) {
                self.remotes = begin::connect(&self.remotes, state).await?;
            }
            self.is_first = false;
            self.say("waiting: another bridge is active; this one takes over when it ends");
            let callboard = &self.remotes[Side::Callboard];
            board = row::until(callboard, |board| board.active.is_none().then_some(board)).await?;
        }

        // A move that has ended only needs its rows removed. One that has vanished must not begin
        // anew by itself: Consul would lead again.
        match board.state.as_deref() {
            Some(state) if state.phase.leader().is_none() => {
                row::open(callboard).await?;
                return self.end(state).await;
            }
            None if self.has_seen_move => {
                return Err(Error::Settings(
                    "Callboard has lost its data; restart the bridge to begin anew".to_owned(),
                ));
            }
            state => self.remotes = begin::connect(&self.remotes, state).await?,
        }

        // Only one bridge can activate its session.
        let callboard = &self.remotes[Side::Callboard];
        row::open(callboard).await?;
        let lease = &*self.lease.insert(Lease::open(callboard, ACTIVE).await?);
        row::change(callboard, BridgeCommand::Activate(lease.session.clone())).await?;
        let lease = lease.clone();
        let callboard = callboard.clone();
        let work = self.work();

        // Restoring a snapshot ends the active role even if the session survives, so renewing the
        // lease is not enough: the stored role is watched too.
        let deposed = row::until(&callboard, |board| {
            (board.active.as_ref() != Some(&lease.session)).then_some(())
        });
        let state = tokio::select! {
            deposed = deposed => {
                deposed?;
                return Err(Error::failed("this bridge is no longer the active one"));
            }
            error = lease.keep() => return Err(error),
            ended = Box::pin(work) => ended?,
        };
        self.end(&state).await
    }

    /// Begins or continues the move as the active bridge, and returns its state once it has ended.
    async fn work(&mut self) -> Result<Move, Error> {
        // The state is read again, since another bridge may have changed it before the activation.
        let callboard = &self.remotes[Side::Callboard];
        let mut state = match row::board(callboard).await?.state.map(Arc::unwrap_or_clone) {
            Some(state) if state.phase.leader().is_none() => return Ok(state),
            Some(state) => state,
            None => begin::pair(&self.remotes).await?,
        };

        // The servers get the addresses and the token with which they forward requests to Consul.
        let [token, _] = management_tokens(&self.remotes)
            .await?
            .map(|token| token.map(|(_, secret)| secret));
        state.consul = Some(Connection {
            addresses: self.remotes[Side::Consul].urls(),
            token,
            ..self.tls.clone()
        });
        state.agents = callboard.urls();
        row::change(callboard, BridgeCommand::Put(state.clone().into())).await?;
        self.has_seen_move = true;
        // The stored state has the id of the move, so the key that held it is not needed here.
        store::erase(callboard, PAIRING).await?;

        let id = state.id.clone();
        let context = Context::new(self.remotes.clone(), state, self.report);
        // Only the check matters here: that these are the right clusters, and are read completely.
        context.verify().await?;
        mark_consul(context.consul(), &id).await?;
        servers::start_forwarding(&context).await?;
        self.is_first = false;

        let phase = Box::pin(work::run(&context, &mut self.stand_ins)).await?;
        context.update(|state| state.phase = phase).await?;
        Ok(context.state.borrow().clone())
    }

    async fn end(&self, state: &Move) -> Result<(), Error> {
        let phase = state.phase;
        let [consul, own] = &self.remotes;
        let consul = WayToConsul::Direct(consul);
        let say = self.report.borrow().print;
        for left in Box::pin(end::clean_up(consul, own, state, false, say)).await? {
            self.say(&format!("not removed: {left}"));
        }
        self.say(&format!(
            "{}. Only `callboard bridge reset` lets a bridge begin again",
            end::outcome(phase)
        ));
        Ok(())
    }
}
