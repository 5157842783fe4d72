//! A sidecar between its start and its end: it applies new settings, starts a replacement on
//! request, and stops its parts in order.
//!
//! `start` builds it, and `stop` ends its workers.

use std::future::pending;
use std::io;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::StreamExt;
use parking_lot::RwLock;
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::edge::Edge;
use super::fixed_ports::OpenInbound;
use super::life_report::LifeReport;
use super::lifecycle::Lifecycle;
use super::stop::Stop;
use super::upstream_ports::Ports;
use crate::admin::drain::DrainHooks;
use crate::config::{Config, check};
use crate::error::Error;
use crate::listeners::auto_port::AutoPort;
use crate::listeners::threads::RunningWorkers;
use crate::ports::handover::Successor;
use crate::ports::hosts_file;
use crate::ports::socket::BoundSocket;
use crate::registration::Registration;
use crate::telemetry::access_log::AccessLog;
use crate::upstreams::directory::Directory;
use crate::worker::{ShutdownPhase, Worker};

/// The parts of a running sidecar. They are dropped in this order, the reverse of their start.
pub(super) struct Running {
    /// The process that was started to replace this one.
    pub(super) successor: Option<Successor>,
    pub(super) close_unused_task: JoinHandle<()>,
    pub(super) ejection_log_task: JoinHandle<()>,
    pub(super) admin_task: JoinHandle<()>,
    pub(super) hooks: DrainHooks,
    /// The settings in effect, for the admin port.
    pub(super) settings_json: Arc<RwLock<Value>>,
    pub(super) registration: Registration,
    /// Cancelling it ends the streams of user events.
    pub(super) event_streams: CancellationToken,
    pub(super) upstream_ports: Ports,
    pub(super) edge: Option<Edge>,
    pub(super) inbound: Option<OpenInbound>,
    pub(super) threads: RunningWorkers,
    pub(super) workers: Vec<Arc<Worker>>,
    /// Further handles to the sockets of the admin, outbound and inbound ports, for a successor.
    pub(super) fixed_sockets: Vec<(String, BoundSocket)>,
    pub(super) phase: watch::Sender<ShutdownPhase>,
    pub(super) log: Arc<AccessLog>,
    pub(super) directory: Arc<Directory>,
    pub(super) config: Config,
}

impl Running {
    /// The main loop of a running sidecar: handles reloads and hot restarts. Returns when the
    /// sidecar has to stop: on the shutdown signal, on `POST /drain`, or when a successor (the new
    /// process of a hot restart) is ready to take over.
    ///
    /// # Errors
    /// When it has to stop because a worker or the hosts file is lost, or the registration is
    /// refused.
    pub(super) async fn supervise(&mut self, lifecycle: &mut Lifecycle) -> Result<(), Error> {
        loop {
            tokio::select! {
                () = &mut lifecycle.shutdown => return Ok(()),
                () = self.hooks.requested() => {
                    self.prepare_drain_for_hook(lifecycle);
                    return Ok(());
                }

                // A worker ends early only when it could not start, or through a bug.
                ended = self.threads.next() => return match ended {
                    Some(Err(error)) => Err(error),
                    Some(Ok(())) | None => Err(Error::WorkerLost),
                },
                error = self.registration.monitor_until_refused(&lifecycle.in_service) => {
                    return Err(error);
                }
                error = hosts_file::lost(&self.config) => return Err(error),

                never = Edge::follow(&mut self.edge, &self.config) => match never {},

                Some(new) = lifecycle.reloads.recv() => self.reload(new),

                // This process keeps serving while its successor starts, and continues if that
                // fails.
                Some(()) = lifecycle.replacements.recv(), if self.successor.is_none() => {
                    self.start_successor();
                }
                ready = Successor::ready(&mut self.successor) => match ready {
                    Ok(()) => return Ok(()),
                    Err(error) => {
                        self.successor = None;
                        tracing::error!(%error, "the new process did not take over; continuing");
                    }
                },
            }
        }
    }

    /// Adapts `lifecycle` to a drain that a pod's `preStop` hook has requested with `POST /drain`.
    /// Kubernetes sends SIGTERM only after that hook has returned, so the order becomes:
    ///
    /// 1. The inbound requests are drained.
    /// 2. The hook gets its response.
    /// 3. The upstreams stay open while the application shuts down. If the sidecar has started the
    ///    application, it ends it. Otherwise it waits for the shutdown signal.
    ///
    /// Steps 2 and 3 become the new `before_close`, which takes over the shutdown signal.
    fn prepare_drain_for_hook(&self, lifecycle: &mut Lifecycle) {
        let end_application = lifecycle.before_close.take();
        let signal = mem::replace(&mut lifecycle.shutdown, Box::pin(pending()));
        let stopped = self.hooks.clone().until_stopped(end_application, signal);
        lifecycle.before_close = Some(Box::pin(stopped));
    }

    /// Starts a new process, and sends it all listening sockets.
    fn start_successor(&mut self) {
        match self.spawn_with_sockets() {
            Ok(successor) => self.successor = Some(successor),
            Err(error) => tracing::error!(%error, "could not start a new process; continuing"),
        }
    }

    fn spawn_with_sockets(&self) -> io::Result<Successor> {
        let fixed_sockets = self
            .fixed_sockets
            .iter()
            .map(|(name, socket)| (name.clone(), socket));
        let registered = self.auto_ports().map(AutoPort::sockets);
        let registered = registered.collect::<io::Result<Vec<_>>>()?;
        let registered = registered.iter().flatten();
        let registered = registered.map(|(name, socket)| (name.clone(), socket));
        let edge_sockets = self.edge.iter().flat_map(|edge| edge.ports.sockets());

        let sockets = fixed_sockets.chain(self.upstream_ports.sockets());
        Successor::start(sockets.chain(registered).chain(edge_sockets))
    }

    fn auto_ports(&self) -> impl Iterator<Item = &AutoPort> {
        let ports = self.inbound.iter().flat_map(|inbound| inbound.ports.all());
        ports.filter_map(|port| port.auto.as_deref())
    }

    /// Applies reloaded settings to the running sidecar, and logs those that need a restart. The
    /// change is atomic: after an error, all old settings stay in effect.
    fn reload(&mut self, mut new: Config) {
        // A reload also reopens the access log, for log rotation.
        self.log.reopen();

        if let Some(name) = self.config.name().filter(|_| new.is_named_by_login()) {
            new.rename(name);
        }
        let needs_restart = self.config.needs_restart(&new);
        let merged = self.config.reloaded(new);

        if let Err(error) = self.apply(&merged) {
            let cause = std::error::Error::source(&error).map(tracing::field::display);
            tracing::error!(
                %error,
                cause,
                "could not apply the new settings; keeping the earlier ones"
            );
            return;
        }

        if needs_restart.is_empty() {
            tracing::info!("new settings applied");
        } else {
            tracing::warn!(
                settings = needs_restart.join(", "),
                "new settings applied, except those that need a restart"
            );
        }
        *self.settings_json.write() = merged.to_json();
        self.config = merged;
    }

    /// Opens, changes and closes ports so that they match the settings. An error changes nothing.
    fn apply(&mut self, merged: &Config) -> Result<(), Error> {
        // The new settings were valid by themselves, but these mix them with old ones.
        check(merged)?;

        hosts_file::publish(merged)?;
        let applied = self.apply_ports(merged);
        if applied.is_err() {
            hosts_file::publish(&self.config)?;
        }
        applied
    }

    fn apply_ports(&mut self, merged: &Config) -> Result<(), Error> {
        let (Some(edge), Some(settings)) = (&mut self.edge, &merged.edge) else {
            return self
                .upstream_ports
                .reload(&merged.upstreams, merged.timeouts);
        };
        let prepared = edge.prepare(merged, settings)?;
        self.upstream_ports
            .reload(&merged.upstreams, merged.timeouts)?;
        edge.commit(prepared, settings);
        Ok(())
    }

    /// Stops the sidecar gracefully. In a hot restart, it leaves the ports and the registration to
    /// the new process, the successor. Otherwise it drains and deregisters the application. Then it
    /// ends the background tasks.
    ///
    /// `lifecycle` has two futures of the program that runs the sidecar: `shutdown` resolves when
    /// it is told to stop, and `before_close` ends the application.
    pub(super) async fn stop(mut self, lifecycle: Lifecycle, life: &LifeReport) {
        // From here on, HTTP/1 responses ask their clients to close the connection.
        for worker in &self.workers {
            worker.draining.store(true, Relaxed);
        }
        // Drop the duplicates of the listening sockets that were kept for a hot restart. They would
        // keep the ports open after the workers have closed their listeners.
        self.fixed_sockets.clear();
        self.upstream_ports.release_sockets();
        for port in self.auto_ports() {
            port.release_sockets();
        }
        if let Some(edge) = &mut self.edge {
            edge.ports.release_sockets();
        }

        let timeouts = self.config.timeouts;
        let mut stop = Stop {
            phase: &self.phase,
            workers: &self.workers,
            running: self.threads,
            directory: &self.directory,
            inbound: self
                .inbound
                .as_ref()
                .map(|inbound| inbound.close_signal.clone()),
            drain: timeouts.drain,
            kubelet_has_deadline: self.hooks.is_requested(),
        };
        // A successor that is not ready yet is dropped here, which kills it.
        if let Some(successor) = self.successor.filter(Successor::is_ready) {
            // From here on, the successor responds on the admin port.
            self.admin_task.abort();
            stop.hand_over(
                successor,
                self.registration,
                timeouts.handover,
                lifecycle.shutdown,
            )
            .await;
        } else {
            // A mere caller that the sidecar has started has no clients that must notice the stop.
            let is_mere_caller = self.config.caller.is_some() && self.edge.is_none();
            let has_clients = !is_mere_caller || lifecycle.before_close.is_none();
            let settle = if has_clients {
                timeouts.settle
            } else {
                Duration::ZERO
            };
            if let Some(exit) = life.application_exit() {
                stop.note_application_ended();
                if exit.is_crash() {
                    self.registration.note_crash();
                }
            }
            stop.drain(settle, self.registration, lifecycle.before_close)
                .await;
        }

        // The last requests have ended, so send their remaining spans to the trace collector.
        if let Some(spans) = &self.log.spans {
            spans.flush().await;
        }
        self.close_unused_task.abort();
        self.ejection_log_task.abort();
        self.event_streams.cancel();
        life.end();
        self.directory.shutdown().await;
        self.admin_task.abort();
        tracing::info!("sidecar stopped");
    }
}
