//! `/v1/snapshot`: saves and restores the whole registry.
//!
//! An archive contains every secret, so both need the permission `acl:write`.

use std::io::{self, Read};
use std::path::PathBuf;

use callboard_cluster::{Cluster, Restore};
use callboard_common::consul::VERSION;
use callboard_common::responses::datacenters::{REPLACED, RestoreEffect};
use callboard_proto::acl::{Level, Resource};
use callboard_registry::snapshot::{self, SnapshotError, SnapshotMeta};
use callboard_registry::{
    BridgeCommand, CheckpointError, Command, PIECE_MAX, Piece, Registry, Restoring,
};
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use tokio::runtime::Handle;
use tracing::{info, warn};

use crate::api::Api;
use crate::read::headers::stamp;
use crate::request::body::RequestBody;
use crate::request::call::Call;
use crate::request::transfer::{self, PieceReader};
use crate::response::reply::{self, Failure, Response};
use crate::route::schema::{Body, MODES, Parameter, Value, parameter, schema_of};
use crate::route::{Host, Mark, Right, Route, get, put};

const REVIVE: &[Parameter] = &[parameter(
    "revive",
    "Callboard: also undo later deletions and changes of access control, and later denials",
    Value::Flag,
)];

pub(crate) const ROUTES: &[Route] = &[
    get("/v1/snapshot", "Save the registry as an archive", |call| {
        Box::pin(save(call))
    })
    .with(&[MODES])
    .returns(Body::Bytes)
    .marked(Mark::Archive)
    .needs(Right::Global(Resource::Acl, Level::Write)),
    put(
        "/v1/snapshot",
        "Replace the registry by the contents of an archive",
        |call| Box::pin(restore(call)),
    )
    .with(&[REVIVE])
    .accepts(Body::Bytes)
    .on(Host::Server)
    .marked(Mark::Archive)
    .needs(Right::Global(Resource::Acl, Level::Write)),
    put(
        "/v1/snapshot/check",
        "Tell what a restore would lose, and what it would keep",
        |call| Box::pin(check(call)),
    )
    .with(&[REVIVE])
    .accepts(Body::Bytes)
    .returns(schema_of::<RestoreEffect>())
    .on(Host::Server)
    .marked(Mark::Archive)
    .marked(Mark::Extension)
    .needs(Right::Global(Resource::Acl, Level::Write)),
];

impl From<SnapshotError> for Failure {
    fn from(error: SnapshotError) -> Failure {
        Failure::Refused(error.to_string())
    }
}

async fn save(call: &Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let view = call.view(&options).await?;
    let registry = view.registry.clone();
    let index = view.registry.index();
    let cluster = call.api.cluster.id();
    let mut response = Response::new(transfer::written_by(move |to| {
        let written = snapshot::write(&registry, VERSION, &cluster, to);
        match written {
            Ok(()) => info!(%index, "saved the registry to a snapshot"),
            Err(_) => warn!(%index, "the client stopped reading a snapshot; it is incomplete"),
        }
        written.map_err(io::Error::other)
    }));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/x-gzip"));
    stamp(&mut response, index, &view, &options);
    Ok(response)
}

async fn restore(call: &mut Call<'_>) -> Result<Response, Failure> {
    let revives = revives(call);
    let replaced = with_archive(call, move |api, archive| {
        restore_from(api, archive, revives)
    })
    .await?;

    // The log has a path that does not fit into a header.
    let node = &call.api.cluster.local_member().name;
    let place = replaced.map(|file| format!("{node}:{}", file.display()));
    let mut response = reply::empty();
    if let Some(Ok(place)) = place.map(|place| HeaderValue::from_bytes(place.as_bytes())) {
        response.headers_mut().insert(REPLACED, place);
    }
    Ok(response)
}

async fn check(call: &mut Call<'_>) -> Result<Response, Failure> {
    let revives = revives(call);
    let effect = with_archive(call, move |api, archive| {
        let mut saved = Registry::default();
        let meta = snapshot::read(archive, |size, state| {
            check_size(&api.cluster, size)?;
            saved = Registry::read_without_keys(state)
                .map_err(|error| Failure::Refused(error.to_string()))?;
            Ok::<_, Failure>(())
        })?;

        let how = restoring(&api.cluster, &meta, revives);
        let effect = api.replication.restore_effect(&saved, how);
        Ok(RestoreEffect {
            can_be_undone: api.snapshots.is_on(),
            ..effect.map_err(Failure::Refused)?
        })
    });
    Ok(reply::json(&effect.await?, call.pretty()))
}

fn revives(call: &Call<'_>) -> bool {
    let value = call.params.get("revive");
    value.is_some_and(|value| matches!(value, "" | "1" | "true"))
}

fn restoring(cluster: &Cluster, meta: &SnapshotMeta, revives: bool) -> Restoring {
    let is_own = !meta.cluster.is_empty() && meta.cluster == cluster.id();
    Restoring { is_own, revives }
}

/// Runs `work` on a thread, which reads the request's body while it arrives.
async fn with_archive<T: Send + 'static>(
    call: &mut Call<'_>,
    work: impl FnOnce(&Api, &mut dyn Read) -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let api = call.api.shared()?;
    check_size(
        &api.cluster,
        call.body
            .as_ref()
            .and_then(RequestBody::length)
            .unwrap_or(0),
    )?;
    transfer::upload(call.body.as_mut(), |pieces| async move {
        // The thread outlives a cancelled request, so a restore is always finished or aborted.
        let done =
            tokio::task::spawn_blocking(move || work(&api, &mut PieceReader::new(pieces))).await;
        done.map_err(|error| {
            Failure::Refused(format!("processing the archive was interrupted: {error}"))
        })?
    })
    .await
}

/// A registry can somewhat exceed its quota, which does not count the history, and its snapshot
/// must still be accepted.
fn check_size(cluster: &Cluster, size: u64) -> Result<(), Failure> {
    let quota = cluster.quota().max();
    let max = quota + quota.max(cluster.registry().history_limits().bytes);
    if size > max {
        let text = format!(
            "the snapshot has {size} bytes; at most {max} are accepted: twice \
             limits.registry_max_size, or that limit plus history.max_size"
        );
        return Err(Failure::TooLarge(text));
    }
    Ok(())
}

/// Restores the registry from a snapshot archive. The state is written to the Raft log in pieces
/// while it arrives, and replaces the registry only after the whole archive has been verified. With
/// `revives`, what was revoked since the snapshot becomes valid again. Returns the file with the
/// replaced registry, if this server saves snapshots.
fn restore_from(
    api: &Api,
    archive: &mut dyn Read,
    revives: bool,
) -> Result<Option<PathBuf>, Failure> {
    let runtime = Handle::current();
    let cluster = &api.cluster;
    let mut begun = None;
    let mut has_move = false;
    let read = snapshot::read(archive, |size, state| {
        check_size(cluster, size)?;
        // The first bytes tell whether the snapshot may be from the time of a move (a migration)
        // from Consul. Reading consumes them, so they are put in front again.
        let mut beginning = Vec::new();
        has_move = may_hold_move(state, &mut beginning)?;
        let state = &mut beginning.as_slice().chain(state);

        let mut piece = next_piece(state)?;
        let restore = begun.insert(runtime.block_on(Restore::begin(cluster, size))?);
        while !piece.0.is_empty() {
            runtime.block_on(restore.add(piece))?;
            piece = next_piece(state)?;
        }
        Ok(())
    });

    let read = read.and_then(|meta| {
        if has_move {
            // A snapshot may have its move in keys. The restore suspends such a move only if the
            // registry has the row for moves, so `Open` creates that row first.
            let open = Command::Bridge(BridgeCommand::Open { force: true });
            runtime.block_on(cluster.propose(open))?;
        }

        // This comes last, so that few writes are in neither state.
        let replaced = runtime.block_on(api.snapshots.save_replaced());
        let replaced = replaced.map_err(|reason| {
            Failure::Refused(format!(
                "nothing was restored, because the present registry could not be saved first: {reason}"
            ))
        })?;
        Ok((meta, replaced))
    });

    // A restore that has begun in the log must be finished or aborted there.
    let Some(restore) = begun else {
        return read.map(|_| None);
    };
    match read {
        Ok((meta, replaced)) => {
            runtime.block_on(restore.finish(restoring(cluster, &meta, revives)))?;
            info!(bytes = meta.size, "replaced the registry with a snapshot");
            Ok(replaced)
        }
        Err(failure) => {
            runtime.block_on(restore.abort());
            warn!(
                error = &failure as &dyn std::error::Error,
                "aborted a restore; the registry is unchanged"
            );
            Err(failure)
        }
    }
}

/// Whether a state may hold a move from Consul. The bytes that this takes from it are added to `seen`.
fn may_hold_move(state: &mut dyn Read, seen: &mut Vec<u8>) -> Result<bool, SnapshotError> {
    struct Recorded<'a>(&'a mut dyn Read, &'a mut Vec<u8>);

    impl Read for Recorded<'_> {
        fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
            let read = self.0.read(to)?;
            self.1.extend_from_slice(&to[..read]);
            Ok(read)
        }
    }

    match Registry::has_bridge_node(&mut Recorded(state, seen)) {
        Err(CheckpointError::Io(error)) => Err(SnapshotError::Read(error)),
        // The restore itself refuses an invalid state, with the reason.
        found => Ok(found.unwrap_or(false)),
    }
}

/// The next piece of a state; empty at its end.
fn next_piece(state: &mut dyn Read) -> Result<Piece, SnapshotError> {
    let mut bytes = Vec::with_capacity(PIECE_MAX);
    state.take(PIECE_MAX as u64).read_to_end(&mut bytes)?;
    Ok(Piece(bytes.into()))
}
