//! The process of the bridge: becomes the active one, and begins again after a failure.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use callboard_proto::bridge::{ACTIVE, Connection, Move, PAIRING, Side};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::context::{Context, RETRY, management_tokens};
use super::lease::Lease;
use super::report::Report;
use super::stand_in::StandIns;
use super::{begin, end, servers, work};
use crate::error::Error;
use crate::remote::Remote;
use crate::store;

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
    };
    let result = tokio::select! {
        result = Box::pin(bridge.persist()) => result,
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
}

impl Bridge<'_> {
    fn say(&self, line: &str) {
        (self.report.borrow().print)(line);
    }

    async fn persist(&mut self) -> Result<(), Error> {
        let mut last = String::new();
        while let Err(error) = Box::pin(self.attempt()).await {
            if self.is_first && (error.is_denial() || matches!(error, Error::Settings(_))) {
                return Err(error);
            }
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

    /// Works as the active bridge until the move ends or the lease is lost.
    async fn attempt(&mut self) -> Result<(), Error> {
        let own = &self.remotes[Side::Callboard].clone();
        let mut stored = begin::stored(own).await?;
        if store::load::<bool>(own, ACTIVE).await?.is_some() {
            if let Some(state) = stored
                .as_ref()
                .filter(|state| state.phase.leader().is_some())
            {
                self.remotes = begin::connect(&self.remotes, Some(state)).await?;
            }
            self.is_first = false;
            self.say("waiting: another bridge is active; this one takes over when it ends");
            store::until::<bool>(&self.remotes[Side::Callboard], ACTIVE, BTreeMap::is_empty)
                .await?;
            stored = begin::stored(&self.remotes[Side::Callboard]).await?;
        }
        match &stored {
            Some(state) if state.phase.leader().is_none() => return self.end(state.clone()).await,
            None if !self.is_first && store::load::<Value>(own, PAIRING).await?.is_none() => {
                return Err(Error::Settings(
                    "Callboard has lost its data; restart the bridge to begin anew".to_owned(),
                ));
            }
            _ => self.remotes = begin::connect(&self.remotes, stored.as_ref()).await?,
        }
        let own = &self.remotes[Side::Callboard];
        let lease = self
            .lease
            .insert(Lease::exclusive(own, ACTIVE, &true).await?);
        let work = async {
            let state = match begin::stored(own).await? {
                Some(state) if state.phase.leader().is_none() => return Ok(state),
                Some(state) => state,
                None => begin::pair(&self.remotes).await?,
            };
            let context = Context::new(self.remotes.clone(), state, self.report);
            let [token, _] = management_tokens(&self.remotes)
                .await?
                .map(|token| token.map(|(_, secret)| secret));
            let consul = Connection {
                addresses: context.consul().urls(),
                token,
                ..self.tls.clone()
            };
            context
                .update(|state| {
                    state.consul = Some(consul);
                    state.agents = own.urls();
                })
                .await?;
            context.verify().await?;
            servers::start_forwarding(&context).await?;
            self.is_first = false;
            let phase = Box::pin(work::run(&context, &mut self.stand_ins)).await?;
            context.update(|state| state.phase = phase).await?;
            Ok::<_, Error>(context.state.borrow().clone())
        };
        let state = tokio::select! {
            error = lease.keep() => return Err(error),
            ended = Box::pin(work) => ended?,
        };
        self.end(state).await
    }

    async fn end(&self, state: Move) -> Result<(), Error> {
        let phase = state.phase;
        for left in Box::pin(end::clean_up(&self.remotes, state, false)).await? {
            self.say(&format!("not removed: {left}"));
        }
        self.say(&format!(
            "{}. Only `callboard bridge reset` lets a bridge begin again",
            end::outcome(phase)
        ));
        Ok(())
    }
}
