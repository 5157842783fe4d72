//! The promise by which a server agrees to start a cluster with a list of servers, and with no
//! other list.

use parking_lot::Mutex;
use tokio::time::{Duration, Instant};

use crate::rpc::{InitialVoter, RequestError};

/// How long a promise is binding. The server that collects the promises starts the cluster right
/// after the last one.
const BINDING: Duration = Duration::from_secs(10);

/// The promise of this node, if it gave one.
#[derive(Default)]
pub(crate) struct BootstrapPromise {
    given: Mutex<Option<(Vec<InitialVoter>, Instant)>>,
}

impl BootstrapPromise {
    /// Promises to start a cluster with these servers, unless a promise for other servers is still
    /// binding.
    pub(crate) fn give(&self, voters: Vec<InitialVoter>) -> Result<(), RequestError> {
        let mut given = self.given.lock();
        let now = Instant::now();
        match &*given {
            Some((promised, until)) if *until > now && *promised != voters => {
                Err(RequestError::Retry(
                    "this node promised to start a cluster with other servers".to_owned(),
                ))
            }
            _ => {
                *given = Some((voters, now + BINDING));
                Ok(())
            }
        }
    }
}
