//! Takes the name of a pod's application from its login.
//!
//! The binding rules decide which service a pod may be, for example by the annotation
//! `consul.hashicorp.com/service-name` of its service account, which the pod itself cannot read.
//! Called by `start`, before anything uses the name.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::time::Duration;

use callboard::Client;
use callboard::internal::chain;
use http::Method;
use serde::Deserialize;

use super::control_client::client_builder;
use crate::admin::Waiting;
use crate::config::Config;
use crate::error::Error;
use crate::ports::socket::Listener;
use crate::registration::Liveness;

/// The file of the cache directory that keeps the name for a start without a control node.
const CACHE_FILE: &str = "service-name";
/// How long a sidecar that has the name in its cache waits for the login.
const PATIENCE_WITH_CACHE: Duration = Duration::from_secs(3);

/// The part of a token that names its services. The whole type is behind the feature `server` of
/// `callboard-proto`, which the sidecar does not compile.
#[derive(Deserialize)]
struct Token {
    #[serde(rename = "ServiceIdentities")]
    service_identities: Option<Vec<ServiceIdentity>>,
}

#[derive(Deserialize)]
struct ServiceIdentity {
    #[serde(rename = "ServiceName")]
    service_name: String,
}

/// Tries until it has the name, and responds at the admin port meanwhile. Returns `None` if
/// `shutdown` resolves first.
///
/// # Errors
/// When the settings cannot be used, or the login leaves a choice of names.
pub(super) async fn wait_for(
    config: &Config,
    admin: &Listener,
    liveness: Liveness,
    shutdown: impl Future<Output = ()>,
) -> Result<Option<String>, Error> {
    // A client has its caller's name from the start, so this one serves only for the question.
    let client = client_builder(config).build().map_err(Error::Client)?;
    let servers = config.control.servers.join(", ");
    let waiting = Waiting::new(format!("waiting for a login at {servers}"));

    let name = tokio::select! {
        name = find(config, &client, &waiting) => name.map(Some),
        () = shutdown => Ok(None),
        never = waiting.serve(admin, liveness) => match never {},
    };
    client.shutdown().await;
    name
}

async fn find(config: &Config, client: &Client, waiting: &Waiting) -> Result<String, Error> {
    let cache_dir = config.control.cache_dir.as_deref();
    // A missing file is the rule: only a restarted container has one.
    let cached = cache_dir.and_then(|path| fs::read_to_string(path.join(CACHE_FILE)).ok());

    let asking = ask_until_answered(client, waiting);
    let services = match cached.filter(|name| !name.is_empty()) {
        None => asking.await,
        Some(name) => match tokio::time::timeout(PATIENCE_WITH_CACHE, asking).await {
            Ok(services) => services,
            Err(_elapsed) => return Ok(name),
        },
    };

    let name = choose(config.name().unwrap_or_default(), &services)?;
    if let Some(directory) = cache_dir
        && let Err(error) = save(directory, &name)
    {
        tracing::warn!(%error, "could not save the name; a restart needs a control node");
    }
    Ok(name)
}

/// Returns the services that the login grants.
async fn ask_until_answered(client: &Client, waiting: &Waiting) -> Vec<String> {
    loop {
        let cause = match read_token(client).await {
            Ok(token) => {
                let identities = token.service_identities.into_iter().flatten();
                return identities.map(|identity| identity.service_name).collect();
            }
            Err(error) => chain(&error),
        };

        if waiting.note_failure(&cause) {
            tracing::warn!(
                cause,
                "waiting for the login that names the service; no call is accepted or made until then"
            );
        }
        tokio::time::sleep(Waiting::RETRY_PAUSE).await;
    }
}

async fn read_token(client: &Client) -> Result<Token, callboard::Error> {
    const DOING: &str = "reading the token of the login";
    let request = client.raw().request(Method::GET, "/v1/acl/token/self", "");
    let response = request.await?.success(DOING)?;

    serde_json::from_slice(&response.body).map_err(|error| callboard::Error::Answer {
        doing: DOING.to_owned(),
        source: error.into(),
    })
}

/// `account` is the name of the service account. It stays if the rights come from roles or policies.
fn choose(account: &str, services: &[String]) -> Result<String, Error> {
    match services {
        [only] => Ok(only.clone()),
        _ if services.is_empty() || services.iter().any(|name| name == account) => {
            Ok(account.to_owned())
        }
        _ => Err(Error::Usage {
            message: format!("the login grants several services: {}", services.join(", ")),
            hint: Some("choose one with --service".to_owned()),
        }),
    }
}

fn save(directory: &Path, name: &str) -> io::Result<()> {
    // The directory also gets the key of the mesh identity.
    DirBuilder::new()
        .mode(0o700)
        .recursive(true)
        .create(directory)?;
    fs::write(directory.join(CACHE_FILE), name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_login_names_the_service_unless_it_leaves_a_choice() {
        let chosen = |services: &[&str]| {
            let services: Vec<_> = services.iter().map(|name| (*name).to_owned()).collect();
            choose("account", &services).map_err(|error| error.to_string())
        };

        assert_eq!(chosen(&["web"]).unwrap(), "web");
        assert_eq!(chosen(&[]).unwrap(), "account");
        assert_eq!(chosen(&["web", "account"]).unwrap(), "account");
        assert!(chosen(&["web", "api"]).unwrap_err().contains("web, api"));
    }
}
