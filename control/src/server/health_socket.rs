//! The health check of the container image: the verdict of `/v1/status/ready` on a Unix socket.
//!
//! The engine starts the check without the node's flags. So it knows neither the address of the API
//! nor a client certificate. The socket tells nothing else, and takes no input.

use std::io;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use callboard_api::{Api, why_not_ready};
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixListener;
use tracing::{debug, warn};

/// A container can write there even with a read-only root, and as any user.
const PATH: &str = "/dev/shm/callboard-health";
const ACCEPT_PAUSE: std::time::Duration = std::time::Duration::from_secs(1);

/// Sends each client the reason why the node is not ready, or null, as JSON.
pub(super) async fn serve(api: Arc<Api>) {
    let listener = match bind() {
        Ok(listener) => listener,
        Err(error) => {
            warn!(path = PATH, %error, "could not listen; the health check of the image will fail");
            return;
        }
    };

    loop {
        if let Err(error) = respond(&listener, &api).await {
            debug!(%error, "could not respond to the health check of the image");
            tokio::time::sleep(ACCEPT_PAUSE).await;
        }
    }
}

/// Asks the node of this container why it is not ready.
pub(crate) fn ask() -> io::Result<Option<String>> {
    Ok(serde_json::from_reader(UnixStream::connect(PATH)?)?)
}

fn bind() -> io::Result<UnixListener> {
    // In a pod, the file outlasts a restart of the container.
    if UnixStream::connect(PATH)
        .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    {
        std::fs::remove_file(PATH)?;
    }
    UnixListener::bind(PATH)
}

async fn respond(listener: &UnixListener, api: &Api) -> io::Result<()> {
    let (mut client, _) = listener.accept().await?;
    let verdict = serde_json::to_vec(&why_not_ready(api).await)?;
    client.write_all(&verdict).await
}
