//! What all tasks of the active bridge share: the two clusters, the state of the move, and the
//! report.

use std::time::Duration;

use callboard_common::target::Target;
use callboard_proto::bridge::{BRIDGE, Move, PAIRING, Phase, Side};
use callboard_registry::BridgeCommand;
use serde_json::{Value, json};
use tokio::sync::{Mutex, Notify, watch};

use super::report::Report;
use crate::access::{Rights, rights};
use crate::error::Error;
use crate::ledger::Part;
use crate::remote::Remote;
use crate::{row, store};

/// The pause after a failure.
pub(super) const RETRY: Duration = Duration::from_secs(1);

pub(super) struct Context<'a> {
    pub(super) remotes: [Remote; 2],
    pub(super) report: &'a watch::Sender<Report>,
    /// As it is stored.
    pub(super) state: watch::Sender<Move>,
    /// Held while the state is changed.
    saving: Mutex<()>,
    /// By [`Part`]: notified when a round is due.
    due: [Notify; 4],
}

impl<'a> Context<'a> {
    pub(super) fn new(
        remotes: [Remote; 2],
        state: Move,
        report: &'a watch::Sender<Report>,
    ) -> Self {
        Self {
            remotes,
            report,
            state: watch::Sender::new(state),
            saving: Mutex::new(()),
            due: Default::default(),
        }
    }

    pub(super) fn consul(&self) -> &Remote {
        &self.remotes[Side::Consul]
    }

    pub(super) fn callboard(&self) -> &Remote {
        &self.remotes[Side::Callboard]
    }

    pub(super) fn phase(&self) -> Phase {
        self.state.borrow().phase
    }

    pub(super) fn leader(&self) -> Side {
        self.phase().leader().unwrap_or(Side::Consul)
    }

    pub(super) fn due(&self, part: Part) -> &Notify {
        &self.due[part as usize]
    }

    pub(super) fn say(&self, line: &str) {
        (self.report.borrow().print)(line);
    }

    /// Changes the state of the move. After an error, it is unknown whether the change is stored.
    pub(super) async fn update(&self, change: impl FnOnce(&mut Move)) -> Result<(), Error> {
        let _saving = self.saving.lock().await;
        let mut state = self.state.borrow().clone();
        change(&mut state);
        if state != *self.state.borrow() {
            row::change(self.callboard(), BridgeCommand::Put(state.clone().into())).await?;
            self.report
                .send_modify(|report| report.leader = state.phase.leader());
            self.state.send_replace(state);
        }
        Ok(())
    }

    /// Confirms that what was just read is complete, and of the right clusters. Returns the secrets
    /// of the bridge's tokens.
    pub(super) async fn verify(&self) -> Result<[Option<String>; 2], Error> {
        let tokens = management_tokens(&self.remotes).await?;
        let id = self.state.borrow().id.clone();
        on_both(async |side| verify_pairing(&self.remotes[side], &id, side).await).await?;
        let operator = tokens[Side::Callboard]
            .clone()
            .map(|(accessor, _)| accessor);
        let secrets = tokens.map(|token| token.map(|(_, secret)| secret));
        // A token file may have been replaced.
        self.update(|state| {
            state.operator = operator;
            state
                .consul
                .get_or_insert_default()
                .token
                .clone_from(&secrets[Side::Consul]);
        })
        .await?;
        Ok(secrets)
    }
}

/// Does the same on both sides at once.
pub(super) async fn on_both<T>(
    work: impl AsyncFn(Side) -> Result<T, Error>,
) -> Result<[T; 2], Error> {
    tokio::try_join!(
        Box::pin(work(Side::Consul)),
        Box::pin(work(Side::Callboard))
    )
    .map(Into::into)
}

/// The accessor ids and secrets of the bridge's tokens. Fails if a token may miss rows, which would
/// look like deletions.
pub(super) async fn management_tokens(
    remotes: &[Remote; 2],
) -> Result<[Option<(String, String)>; 2], Error> {
    let tokens = on_both(async |side| match rights(&remotes[side]).await? {
        Rights::Unchecked => Ok(None),
        Rights::Management { accessor, secret } => Ok(Some((accessor, secret))),
        Rights::Limited => Err(Error::Denied(format!(
            "{side}: the bridge needs a token with only the policy global-management"
        ))),
    })
    .await?;
    if tokens[0].is_some() != tokens[1].is_some() {
        return Err(Error::Settings(
            "access control must be enabled on both sides or on neither".to_owned(),
        ));
    }
    Ok(tokens)
}

/// Records the id of the move in Consul's catalog too, where no right on keys can delete it.
pub(super) async fn mark_consul(consul: &Remote, id: &str) -> Result<(), Error> {
    let check =
        json!({"CheckID": PAIRING, "Name": "Move to Callboard", "Notes": id, "Status": "passing"});
    let node = json!({"Node": BRIDGE, "Address": "127.0.0.1", "Check": check});
    let target = Target::new("/v1/catalog/register");
    consul
        .put_json("marking Consul", target, &node)
        .await
        .map(drop)
}

/// Whether Consul belongs to the move. If a user has deleted the key that says so, writes it again.
async fn is_paired(consul: &Remote, id: &str) -> Result<bool, Error> {
    let pairing = (id.to_owned(), Side::Consul);
    if let Some(stored) = store::load::<(String, Side)>(consul, PAIRING).await? {
        return Ok(stored == pairing);
    }

    let target = Target::of("/v1/health/node/", BRIDGE);
    let checks: Vec<Value> = consul.json("reading the id of the move", target).await?;
    let is_marked = checks.iter().any(|check| check["Notes"] == id);
    if is_marked {
        store::save(consul, PAIRING, &pairing).await?;
    }
    Ok(is_marked)
}

pub(super) async fn verify_pairing(remote: &Remote, id: &str, side: Side) -> Result<(), Error> {
    let belongs = match side {
        Side::Consul => is_paired(remote, id).await?,
        Side::Callboard => {
            let board = row::board(remote).await?;
            row::require_own(&board)?;
            board.state.is_some_and(|state| state.id == id)
        }
    };
    if belongs {
        return Ok(());
    }
    Err(Error::Settings(format!(
        "{} is not the {side} of this move: an address is wrong, or a side has lost its data; to \
         begin anew with Consul leading, run `callboard bridge abort -force` and `reset`, and \
         delete the key {PAIRING} in Consul",
        remote.urls().join(",")
    )))
}
