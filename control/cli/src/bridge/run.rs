//! The process of the bridge: becomes the active one, repeats the rounds, and begins again after a failure.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::signal::unix::SignalKind;
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};

use super::catalog::{self, Catalog};
use super::data::{Conflicts, Data};
use super::lease::{ACTIVE, Lease};
use super::ledger::Pairing;
use super::report::Report;
use super::request::{self, Request};
use super::side::{Side, erase, load, management_secrets, on_both};
use super::stand_in::StandIns;
use super::watchdog;
use crate::client::Api;
use crate::error::{Failure, Kind};
use crate::flags::listen;
use crate::migrate::document::BRIDGE;
use crate::migrate::hosts::deregister;
use crate::output::print_note;

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_millis(500);
/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(1);
/// The pause between two lines of progress.
const PROGRESS: Duration = Duration::from_secs(10);

/// Runs until a signal or `bridge finish` ends it. Only wrong settings at the start are an error.
pub(super) async fn run(apis: &[Api; 2], report: &watch::Sender<Report>) -> Result<(), Failure> {
    let (mut interrupt, mut terminate) = (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
    let mut bridge = Bridge { apis, report, lease: None, stand_ins: StandIns::new(), is_first: true };
    let result = tokio::select! {
        result = Box::pin(bridge.persist()) => result,
        never = show_progress(report) => match never {},
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
    };
    bridge.resign().await;
    result
}

async fn show_progress(report: &watch::Sender<Report>) -> Infallible {
    loop {
        sleep(PROGRESS).await;
        print_note(report.borrow().summary());
    }
}

struct Bridge<'a> {
    apis: &'a [Api; 2],
    report: &'a watch::Sender<Report>,
    lease: Option<Lease<'a>>,
    stand_ins: StandIns,
    /// Whether this process has not yet seen a bridge at work.
    is_first: bool,
}

impl Bridge<'_> {
    async fn persist(&mut self) -> Result<(), Failure> {
        let mut last = String::new();
        while let Err(failure) = Box::pin(self.work()).await {
            let was_active = self.report.borrow().leader.is_some();
            if self.is_first && matches!(failure.kind, Kind::Usage | Kind::Denied) {
                return Err(failure);
            }
            if was_active || last != failure.line() {
                last = failure.line();
                print_note(format!("waiting: {last}"));
            }
            self.resign().await;
            sleep(RETRY).await;
        }
        Ok(())
    }

    /// Lets another bridge take over at once.
    async fn resign(&mut self) {
        self.report.send_modify(|report| report.leader = None);
        if let Some(lease) = self.lease.take() {
            // If this fails, the lease ends with its TTL.
            let _ = timeout(RETRY, lease.release()).await;
        }
    }

    /// Works as the active bridge until the migration is finished or a request fails.
    async fn work(&mut self) -> Result<(), Failure> {
        let (apis, report) = (self.apis, self.report);
        let own = &apis[Side::Callboard];
        management_secrets(apis).await?;
        if load::<bool>(own, ACTIVE).await?.is_some() {
            self.is_first = false;
            return Err(Failure::new(Kind::Conflict, "another bridge is active; this one takes over when it ends"));
        }
        // Without this, a second bridge would begin the migration anew.
        if !self.is_first && !Pairing::exists(apis).await? {
            print_note("Neither side has the keys of a bridge any more; ending");
            return Ok(());
        }
        let lease = self.lease.insert(Lease::active(own).await?);
        let pairing = Pairing::open(apis).await?;
        self.is_first = false;
        let catalog = Mutex::new(Catalog::new(apis, &pairing, &mut self.stand_ins));
        let id = tokio::select! {
            failure = lease.keep() => return Err(failure),
            Err(failure) = mirror(apis, &catalog, report) => return Err(failure),
            id = copy(apis, &pairing, &catalog, report) => id?,
        };
        for api in apis {
            watchdog::remove(api).await?;
            erase(api, "").await?;
            deregister(api, &json!({"Node": BRIDGE})).await?;
        }
        request::respond(own, &id, Ok("The migration is finished; Consul can be stopped".to_owned())).await
    }
}

/// Repeats the round of the catalog. The watchdogs are held back only while it succeeds.
async fn mirror(
    apis: &[Api; 2],
    catalog: &Mutex<Catalog<'_>>,
    report: &watch::Sender<Report>,
) -> Result<Infallible, Failure> {
    let first = catalog.lock().await.round().await?;
    report.send_modify(|report| report.catalog.written += first.written);
    let [consul, callboard] = on_both(async |side| Lease::alive(&apis[side]).await).await?;
    let rounds = async {
        loop {
            let mut catalog = catalog.lock().await;
            let mut round = catalog.round().await?;
            catalog.guard(&mut round).await;
            drop(catalog);
            // After writes, which take time and often come in bursts, the next round is overdue.
            let pause = if round.written > 0 { PAUSE.saturating_sub(round.began.elapsed()) } else { PAUSE };
            report.send_modify(|report| report.catalog.advance(round));
            sleep(pause).await;
        }
    };
    tokio::select! {
        failure = consul.keep() => Err(Side::Consul.failed(failure)),
        failure = callboard.keep() => Err(Side::Callboard.failed(failure)),
        failed = rounds => failed,
    }
}

/// Repeats the round of the data, whose failures do not stop the catalog. Returns the id of the request that ends it.
async fn copy(
    apis: &[Api; 2],
    pairing: &Pairing,
    catalog: &Mutex<Catalog<'_>>,
    report: &watch::Sender<Report>,
) -> Result<String, Failure> {
    let own = &apis[Side::Callboard];
    let (mut data, mut last) = (Data::open(apis, pairing).await?, String::new());
    print_note(format!("The bridge is active; {} leads", data.leader()));
    loop {
        report.send_modify(|report| report.leader = Some(data.leader()));
        let next = request::pending(own).await?.into_iter().find(|(_, request)| !matches!(request, Request::Move(_)));
        let (asked, overwrites) = (Instant::now(), matches!(next, Some((_, Request::Overwrite))));
        let round = match data.round(if overwrites { Conflicts::Overwrite } else { Conflicts::Report }).await {
            Ok(round) => round,
            Err(failure) => {
                if last != failure.line() {
                    last = failure.line();
                    print_note(format!("copying failed; retrying: {last}"));
                }
                // What was read before the failure may be incomplete.
                data = Data::open(apis, pairing).await?;
                sleep(RETRY).await;
                continue;
            }
        };
        last.clear();
        let has_problems = round.has_problems();
        report.send_modify(|report| report.data.advance(round));
        let Some((id, request)) = next else {
            sleep(PAUSE).await;
            continue;
        };
        // The sender is borrowed, so this cannot fail.
        drop(report.subscribe().wait_for(|report| report.catalog.began > asked).await);
        let details = report.borrow().details();
        let response = match request {
            Request::Cutover { to, force: false } if has_problems && to != data.leader() => {
                Err(format!("the sides differ; resolve that, or keep the rows of {to} with -force\n{details}"))
            }
            Request::Cutover { to, .. } => {
                data.cut_over(to).await?;
                Ok(format!("{to} leads"))
            }
            Request::Finish if data.leader() == Side::Consul => {
                Err("Consul still leads; run `callboard bridge cutover`".to_owned())
            }
            Request::Finish => {
                let _paused = catalog.lock().await;
                match catalog::hand_over(apis).await {
                    Ok(()) => return Ok(id),
                    Err(failure) => Err(failure.line()),
                }
            }
            _ if has_problems || report.borrow().catalog.has_problems() => Err(details),
            _ => Ok(details),
        };
        request::respond(own, &id, response).await?;
    }
}
