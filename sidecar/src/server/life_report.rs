//! Tells the registry what its catalog cannot show: that an edge or a worker runs, and how an
//! application has ended.

use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::sync::{Arc, OnceLock};

use callboard::Client;
use callboard::internal::ClientExt as _;
use callboard_proto::api::traffic::ProcessExit;

use super::lifecycle::Lifecycle;
use crate::config::Config;
use crate::error::Error;
use crate::upstreams::directory::Directory;

pub(super) struct LifeReport {
    /// None if there is nothing to report, or no registry.
    client: Option<Client>,
    application_exit: Arc<OnceLock<ExitStatus>>,
}

impl LifeReport {
    pub(super) fn begin(
        config: &Config,
        lifecycle: &Lifecycle,
        directory: &Directory,
    ) -> Result<LifeReport, Error> {
        let client = directory.local_client().map_err(Error::Client)?;
        let runs_application = lifecycle.before_close.is_some();
        let has_report = runs_application || config.edge.is_some();
        let client = client.filter(|_| has_report && config.name().is_some());

        let is_worker = config.caller.is_some() && runs_application;
        let is_watched = is_worker || config.edge.is_some();
        if is_watched && let Some(client) = &client {
            client.report_presence();
        }
        Ok(LifeReport {
            client,
            application_exit: Arc::clone(&lifecycle.application_exit),
        })
    }

    /// Returns how the application has ended, if it has done so by itself.
    pub(super) fn application_exit(&self) -> Option<ProcessExit> {
        let status = self.application_exit.get()?;
        let mut exit = ProcessExit::default();
        exit.code = status.code().unwrap_or_default();
        exit.signal = status.signal();
        Some(exit)
    }

    /// Call it just before the clients shut down, which sends their last summaries.
    pub(super) fn end(&self) {
        if let Some(client) = &self.client {
            client.report_exit(self.application_exit().unwrap_or_default());
        }
    }
}
