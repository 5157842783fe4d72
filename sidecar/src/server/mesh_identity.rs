//! Obtains the certificate and the intentions that a sidecar in the mesh needs before it serves.
//!
//! A host that boots, or a pod, often starts its sidecars before a control node or a login is
//! available. So the start waits, and the admin port says for what. Called by `start`.

use callboard::Error as SdkError;
use callboard::mesh::Mesh;

use crate::admin::Waiting;
use crate::config::Config;
use crate::error::Error;
use crate::ports::socket::Listener;
use crate::registration::Liveness;
use crate::upstreams::directory::Directory;

/// Makes one attempt to obtain the identity of `service`.
pub(super) async fn obtain(
    config: &Config,
    service: &str,
    directory: &Directory,
) -> Result<Mesh, SdkError> {
    let client = directory.local_client()?.ok_or(SdkError::Closed)?;
    let mesh = client.mesh(service).await?;

    // The inbound port would refuse every caller while its intentions are unknown.
    if config.inbound.as_ref().is_some_and(|inbound| inbound.mesh) {
        mesh.intentions().await?;
    }
    Ok(mesh)
}

/// Tries until it has the identity of `service`, and responds at the admin port meanwhile.
///
/// # Errors
/// When the settings cannot be used, which waiting does not change.
pub(super) async fn wait_for(
    config: &Config,
    service: &str,
    directory: &Directory,
    admin: &Listener,
    liveness: Liveness,
) -> Result<Mesh, Error> {
    let servers = config.control.servers.join(", ");
    let waiting = Waiting::new(format!(
        "waiting for the certificate of {service} from {servers}"
    ));

    let attempts = async {
        loop {
            let cause = match obtain(config, service, directory).await {
                Ok(mesh) => return Ok(mesh),
                Err(SdkError::Answer { doing, source }) => format!("{doing}: {source}"),
                Err(other) => return Err(Error::Mesh(other)),
            };

            if waiting.note_failure(&cause) {
                tracing::warn!(
                    service,
                    control = servers,
                    cause,
                    "waiting for the certificate; no call is accepted or made until then"
                );
            }
            tokio::time::sleep(Waiting::RETRY_PAUSE).await;
        }
    };

    tokio::select! {
        obtained = attempts => obtained,
        never = waiting.serve(admin, liveness) => match never {},
    }
}
