//! Follows the files of `acl.token_files`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use callboard::internal::config::TokenFile;
use callboard_cluster::acl::{Acl, TokenUse};
use tokio_util::sync::CancellationToken;
use tracing::error;

const INTERVAL: Duration = Duration::from_secs(1);

/// Uses each new token of a file, until stopped.
pub(super) async fn follow(
    acl: Arc<Acl>,
    (token_use, path): (TokenUse, PathBuf),
    stop: CancellationToken,
) {
    let file = match TokenFile::open(&path) {
        Ok(file) => file,
        Err(error) => {
            return error!(
                error,
                "a token file has become unreadable; restart the node to follow it"
            );
        }
    };

    let mut used = None;
    loop {
        if let Some(token) = file.token().filter(|token| used.as_ref() != Some(token))
            && let Err(error) = acl.configure_token(token_use, used.insert(token))
        {
            error!(
                error = &error as &dyn std::error::Error,
                "could not store the token of a file; using it all the same"
            );
        }

        if stop
            .run_until_cancelled(tokio::time::sleep(INTERVAL))
            .await
            .is_none()
        {
            return;
        }
    }
}
