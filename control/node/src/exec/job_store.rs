//! Reads and writes the registry keys of one job, with the permissions of this node's agent token.

use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::Cluster;
use callboard_cluster::acl::{Acl, Denial, UnknownToken};
use callboard_common::exec::{Job, JobCall, JobKeys, Part, ProtocolError};
use callboard_proto::NodeName;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::query::Consistency;
use callboard_proto::text::Text;
use callboard_registry::{Command, Refusal, Topic};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::server_rows;

/// How often a write is tried without a leader, and the pause between two attempts.
const TRIES: u32 = 3;
const PAUSE: Duration = Duration::from_millis(500);
/// How long a write may take once the node stops. There may be no leader any more, and stopping
/// must not wait for one.
const LAST_MAX: Duration = Duration::from_secs(1);

/// Why a job was not run, or not to its end.
#[derive(Debug, thiserror::Error)]
pub(super) enum JobStoreError {
    /// The node's agent token lacks a permission. Nothing was read or written.
    #[error("{0}")]
    Denied(Denial),
    /// The node's agent token does not exist. Nothing was read or written.
    #[error(transparent)]
    UnknownToken(#[from] UnknownToken),
    /// The session has ended: the caller does not wait any more.
    #[error("the session has ended")]
    Gone,
    /// There is no job key, or another session holds it.
    #[error("the session holds no job")]
    NoJob,
    /// The job was acknowledged before; a job runs once.
    #[error("the job was already run")]
    AlreadyRun,
    /// The job differs from the announced one: its key was overwritten.
    #[error("the job does not match its announced digest")]
    Replaced,
    /// The node is stopping and could not write in time.
    #[error("the node is stopping")]
    Stopping,
    /// Another session holds a key that belongs to this node.
    #[error("another session holds this node's key")]
    Foreign,
    /// The job is invalid.
    #[error(transparent)]
    Protocol(#[from] ProtocolError),
    /// The registry could not be read or written.
    #[error(transparent)]
    Cluster(callboard_cluster::Error),
}

impl From<Denial> for JobStoreError {
    fn from(denial: Denial) -> JobStoreError {
        JobStoreError::Denied(denial)
    }
}

impl From<callboard_cluster::Error> for JobStoreError {
    fn from(error: callboard_cluster::Error) -> JobStoreError {
        match error {
            callboard_cluster::Error::Refused(Refusal::InvalidSession(_)) => JobStoreError::Gone,
            error => JobStoreError::Cluster(error),
        }
    }
}

/// The registry keys of one job.
pub(super) struct JobStore {
    cluster: Cluster,
    acl: Arc<Acl>,
    node: NodeName,
    session: Text,
    call: JobCall,
    keys: JobKeys,
    stop: CancellationToken,
}

impl JobStore {
    /// Opens the keys of a job until the node stops.
    pub(super) fn new(
        cluster: Cluster,
        acl: Arc<Acl>,
        node: NodeName,
        call: JobCall,
        stop: CancellationToken,
    ) -> JobStore {
        // Session ids are lower case; the keys are spelled as in the announcement.
        let session = call.session.to_ascii_lowercase().as_str().into();
        let keys = call.keys();
        JobStore {
            cluster,
            acl,
            node,
            session,
            call,
            keys,
            stop,
        }
    }

    /// The names of the job's keys.
    pub(super) fn keys(&self) -> &JobKeys {
        &self.keys
    }

    /// The session, for the log.
    pub(super) fn session(&self) -> &str {
        &self.session
    }

    /// Reads the job from the leader.
    ///
    /// # Errors
    /// See [`JobStoreError`]; nothing was written.
    pub(super) async fn job(&self) -> Result<Job, JobStoreError> {
        if self.cluster.is_client_agent() {
            return self.job_at_server().await;
        }
        let registry = self.cluster.query(Consistency::Consistent).await?.registry;
        let key = self.keys.job();
        self.acl
            .agent_access(&registry)?
            .permit(Resource::Key, &key, Level::Read)?;
        if registry.session(&self.session).is_none() {
            return Err(JobStoreError::Gone);
        }

        // A node acknowledges before it runs a job, so an announcement that arrives again finds
        // this key.
        if registry
            .kv_get(&self.keys.key(self.node.as_str(), Part::Ack))
            .is_some()
        {
            return Err(JobStoreError::AlreadyRun);
        }

        let entry = registry
            .kv_get(&key)
            .filter(|entry| entry.session == self.session)
            .ok_or(JobStoreError::NoJob)?;
        if !self.call.matches(&entry.value) {
            return Err(JobStoreError::Replaced);
        }
        Ok(Job::read(&entry.value)?)
    }

    /// Reads the job from a server, on a client agent without a copy of the registry.
    async fn job_at_server(&self) -> Result<Job, JobStoreError> {
        let cluster = &self.cluster;
        let acl = &self.acl;
        let (exists, _) = server_rows::session(cluster, acl, &self.session, 0).await?;
        if !exists {
            return Err(JobStoreError::Gone);
        }
        if server_rows::key(cluster, acl, &self.keys.key(self.node.as_str(), Part::Ack))
            .await?
            .is_some()
        {
            return Err(JobStoreError::AlreadyRun);
        }

        let row = server_rows::key(cluster, acl, &self.keys.job()).await?;
        let row = row
            .filter(|row| *row.session == *self.session)
            .ok_or(JobStoreError::NoJob)?;
        if !self.call.matches(&row.value) {
            return Err(JobStoreError::Replaced);
        }
        Ok(Job::read(&row.value)?)
    }

    /// Writes a key of this node, held by the session and deleted with it.
    ///
    /// # Errors
    /// See [`JobStoreError`]; after a cluster error the key may have been written.
    pub(super) async fn write(&self, part: Part, value: &[u8]) -> Result<(), JobStoreError> {
        let key = self.key(part);
        tokio::select! {
            biased;
            written = self.write_in_tries(&key, value) => written,
            () = self.shutdown_limit() => Err(JobStoreError::Stopping),
        }
    }

    /// Deletes a key of this node.
    ///
    /// # Errors
    /// See [`JobStoreError`]; after a cluster error the key may have been deleted.
    pub(super) async fn remove(&self, part: Part) -> Result<(), JobStoreError> {
        let key = self.key(part);
        self.acl.agent_access(&self.cluster.registry())?.permit(
            Resource::Key,
            &key,
            Level::Write,
        )?;
        tokio::select! {
            biased;
            removed = self.cluster.propose(Command::KvDelete { key, cas: None }) => {
                Ok(removed.map(drop)?)
            }
            () = self.shutdown_limit() => Err(JobStoreError::Stopping),
        }
    }

    fn key(&self, part: Part) -> Text {
        self.keys.key(self.node.as_str(), part).as_str().into()
    }

    /// Waits until the node has been stopping for [`LAST_MAX`].
    async fn shutdown_limit(&self) {
        self.stop.cancelled().await;
        tokio::time::sleep(LAST_MAX).await;
    }

    async fn write_in_tries(&self, key: &Text, value: &[u8]) -> Result<(), JobStoreError> {
        let mut tries = 1;
        loop {
            match self.write_once(key, value).await {
                // Writing the same value twice is harmless.
                Err(JobStoreError::Cluster(error)) if tries < TRIES => {
                    debug!(
                        session = self.session(),
                        error = &error as &dyn std::error::Error,
                        "writing a key of the job failed; retrying"
                    );
                    tries += 1;
                    tokio::time::sleep(PAUSE).await;
                }
                written => return written,
            }
        }
    }

    async fn write_once(&self, key: &Text, value: &[u8]) -> Result<(), JobStoreError> {
        let access = self.acl.agent_access(&self.cluster.registry())?;
        access.permit(Resource::Key, key, Level::Write)?;
        if self
            .cluster
            .acquire(key.clone(), value.into(), 0, self.session.clone())
            .await?
        {
            Ok(())
        } else {
            Err(JobStoreError::Foreign)
        }
    }

    /// Waits until the session has ended, as far as this node knows.
    pub(super) async fn session_ended(&self) {
        let mut seen = 0;
        while self.cluster.is_client_agent() {
            match server_rows::session(&self.cluster, &self.acl, &self.session, seen).await {
                Ok((false, _)) => return,
                Ok((true, index)) => seen = index,
                Err(error) => {
                    let reason = error.to_string();
                    debug!(
                        session = self.session(),
                        reason, "asking for the session of the job failed; retrying"
                    );
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }

        // A node with a copy of the registry waits there.
        let mut subscription = self.cluster.hub().subscribe(&[Topic::Sessions]);
        while self.cluster.registry().session(&self.session).is_some() {
            subscription.changed().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use callboard_cluster::acl::AclSettings;
    use callboard_cluster::{BootstrapMode, ClusterOptions};

    #[tokio::test]
    async fn stopping_does_not_wait_for_a_leader() {
        // There is no leader, and there will be none.
        let options = ClusterOptions {
            bootstrap: BootstrapMode::Expect(3),
            ..ClusterOptions::alone().await
        };
        let (cluster, _rpc) = Cluster::start(options).await.unwrap();
        let acl = Arc::new(Acl::new(AclSettings::default()).unwrap());
        let stop = CancellationToken::new();
        let call = JobCall {
            prefix: "p".to_owned(),
            session: "s".to_owned(),
            ..JobCall::default()
        };
        let store = JobStore::new(
            cluster.clone(),
            acl,
            NodeName::parse("n1").unwrap(),
            call,
            stop.clone(),
        );
        let under_way = async { store.write(Part::Out(0), b"said").await };
        let stopping = async { stop.cancel() };
        let (written, ()) = tokio::join!(under_way, stopping);
        assert!(
            matches!(written, Err(JobStoreError::Stopping)),
            "{written:?}"
        );
        let last = store.write(Part::Exit, b"0").await;
        assert!(matches!(last, Err(JobStoreError::Stopping)), "{last:?}");
        let removed = store.remove(Part::Out(0)).await;
        assert!(
            matches!(removed, Err(JobStoreError::Stopping)),
            "{removed:?}"
        );
        cluster.shutdown().await;
    }
}
