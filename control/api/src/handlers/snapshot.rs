//! `/v1/snapshot`: saves and restores the whole registry.
//!
//! An archive contains every secret, so both need the permission `acl:write`.

use std::time::Duration;

use callboard_cluster::identity::VERSION;
use callboard_proto::CheckStatus;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::check::SERF_HEALTH;
use callboard_registry::snapshot::{self, ARCHIVE_MAX, SnapshotError};
use callboard_registry::{Command, Registry};
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use tracing::info;

use crate::read_headers::stamp;
use crate::reply::{self, Failure, Response};
use crate::request::Call;
use crate::route::{Route, get, put};
use crate::route_schema::{Body, MODES};

pub(crate) const ROUTES: &[Route] = &[Route {
    path: "/v1/snapshot",
    operations: &[
        get("Save the registry as an archive", |call| Box::pin(save(call))).with(&[MODES]).returns(Body::Bytes),
        put("Replace the registry by the contents of an archive", |call| Box::pin(restore(call)))
            .accepts(Body::Bytes)
            .returns(Body::Empty),
    ],
}];

/// Runs long work on a thread of its own.
async fn run_on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SnapshotError> + Send + 'static,
) -> Result<T, Failure> {
    let done = tokio::task::spawn_blocking(work).await;
    let done = done.map_err(|error| Failure::Refused(format!("processing the archive was interrupted: {error}")))?;
    done.map_err(|error| Failure::Refused(error.to_string()))
}

async fn save(call: &Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    call.permit(Resource::Acl, "", Level::Write)?;
    let view = call.api.cluster.query(options.consistency).await?;
    let registry = view.registry.clone();
    let archive = run_on_thread(move || snapshot::write(&registry, VERSION)).await?;
    info!(index = %view.registry.index(), bytes = archive.len(), "saved the registry to a snapshot");
    let mut response = reply::bytes(archive.into());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/x-gzip"));
    stamp(&mut response, view.registry.index(), &view, &options);
    Ok(response)
}

async fn restore(call: &mut Call<'_>) -> Result<Response, Failure> {
    call.permit(Resource::Acl, "", Level::Write)?;
    let archive = call.body(ARCHIVE_MAX).await?;
    let bytes = archive.len();
    let unpacked = run_on_thread(move || snapshot::read(&archive)).await?;
    if !call.api.cluster.all_read(Registry::commands_in(&unpacked.state), Duration::ZERO).await {
        let reason = "the snapshot contains secrets of tokens or operators' decisions, which a server of an earlier release cannot read; upgrade all servers first";
        return Err(Failure::BadRequest(reason.to_owned()));
    }
    call.api.cluster.restore(&unpacked.state).await?;
    register_again(call).await?;
    info!(bytes, "replaced the registry with a snapshot");
    Ok(reply::empty())
}

/// Registers this node again: the archive may come from a cluster that does not know it.
async fn register_again(call: &Call<'_>) -> Result<(), Failure> {
    let (cluster, own) = (&call.api.cluster, call.api.identity.registration());
    let registry = cluster.registry();
    let node = &own.node;
    if registry.node(&node.name).is_some_and(|known| known.id != node.id)
        && let Some(alive) = registry.check(&node.name, SERF_HEALTH)
    {
        // The archive contains another node with this name. Mark it as failed, so that its sessions end and the name is
        // free.
        let (node, id, status) = (node.name.clone(), alive.id.clone(), CheckStatus::Critical);
        let output = "Agent not live or unreachable".into();
        cluster.propose(Command::UpdateCheck { node, id, status, output }).await?;
    }
    cluster.propose(Command::Register(Box::new(own))).await?;
    Ok(())
}
