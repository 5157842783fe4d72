//! `exec`: runs a command on other nodes and prints its output.
//!
//! The protocol is Consul's (see `callboard_node::exec`): a job held by a session, an event that
//! announces it, and keys with the results, which are read with blocking queries. When this command
//! ends, the session ends, and with it the remote programs.

use std::time::Duration;

use callboard::client::{KvPut, KvRemove};
use callboard::lock::{Session, SessionSettings};
use callboard_common::event_filter::EventFilter;
use callboard_common::exec::{Job, JobCall, JobKeys, PREFIX, Part};
use callboard_proto::api::event::{self, UserEvent};
use callboard_proto::api::kv::Base64;
use callboard_proto::api::query::ReadOptions;
use callboard_proto::session::SessionBehavior;
use clap::Args;
use tokio::signal::unix::SignalKind;
use tokio::time::{Instant, sleep_until};

use super::results::{Lines, NodeResult, Tally, Tree};
use crate::client::{Api, ClientFlags, Target};
use crate::error::{CommandResult, Failure, Kind};
use crate::flags::{ShellFlag, listen, time};
use crate::input::data;
use crate::output::{print_note, write_if_read};

/// The exit code if the command failed on a node or did not exit there.
const FAILED_THERE: u8 = 2;
/// How long the session, and with it the remote programs, outlives this command.
const TTL: Duration = Duration::from_secs(15);

/// Run a command on other nodes
#[derive(Debug, Args)]
pub(crate) struct Exec {
    /// Run only on nodes whose name matches this regular expression
    #[arg(long, default_value = "")]
    node: String,
    /// Run only on nodes with a service that matches this regular expression
    #[arg(long, default_value = "")]
    service: String,
    /// Run only on nodes whose matching service has a tag that matches this regular expression
    #[arg(long, default_value = "")]
    tag: String,
    /// Prefix of the keys for the job and its results
    #[arg(long, default_value = PREFIX)]
    prefix: String,
    #[command(flatten)]
    shell: ShellFlag,
    /// Stop after this time without any response from a node, for example 5s
    #[arg(long, value_name = "TIME", default_value = "1s")]
    wait: String,
    /// Time for the job to reach all servers before the event is fired, for example 500ms
    #[arg(long, value_name = "TIME", default_value = "200ms")]
    wait_repl: String,
    /// Print progress messages
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    client: ClientFlags,
    /// Command to run; `-` alone reads a script from standard input
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    program: Vec<String>,
}

impl Exec {
    /// Builds the job for the remote nodes: a script from standard input, a line for their shell,
    /// or a program with its arguments.
    fn job(&self) -> Result<Job, Failure> {
        let by_shell = self.shell.by_shell()?;
        let wait = i64::try_from(time("-wait", &self.wait)?.as_nanos()).unwrap_or(i64::MAX);
        let job = Job {
            wait,
            ..Job::default()
        };

        // A lone dash stands for a script on standard input.
        if self.program == ["-"] {
            let script = data("-")?;
            return if script.is_empty() {
                Err(Failure::usage("no command given: standard input is empty"))
            } else {
                Ok(Job {
                    script: Base64(script),
                    ..job
                })
            };
        }

        Ok(if by_shell {
            Job {
                command: self.program.join(" "),
                ..job
            }
        } else {
            Job {
                args: self.program.clone(),
                ..job
            }
        })
    }

    /// Checks that the filters are valid.
    fn validate(&self) -> Result<(), Failure> {
        let node_filter = self.node.clone();
        let service_filter = self.service.clone();
        let tag_filter = self.tag.clone();
        let event = UserEvent {
            node_filter,
            service_filter,
            tag_filter,
            ..UserEvent::default()
        };
        EventFilter::of(&event)
            .map(drop)
            .map_err(|error| Failure::usage(error.to_string()))
    }
}

/// Runs `exec`: has other nodes run a command, and prints their output. The job and its results
/// pass through keys, which are deleted at the end.
pub(crate) async fn run(exec: Exec) -> CommandResult {
    exec.validate()?;
    let job = exec.job()?;
    let wait = time("-wait", &exec.wait)?;
    let replication = time("-wait-repl", &exec.wait_repl)?;
    let api = exec.client.api()?;
    api.require_own_datacenter("exec").await?;
    if api.forwards_to_consul().await? {
        return Err(Failure::new(
            Kind::Conflict,
            "exec does not work during a move from Consul, until the cutover",
        ));
    }

    let mut terminate = listen(SignalKind::terminate())?;
    let mut interrupt = listen(SignalKind::interrupt())?;
    // The job and its results belong to this session, and are deleted when it ends.
    let settings = SessionSettings::default()
        .name("Remote Exec")
        .ttl(TTL)
        .lock_delay(Duration::ZERO)
        .behavior(SessionBehavior::Delete);
    let session = api.client.sessions().start(&settings).await?;
    let call = JobCall {
        prefix: exec.prefix.clone(),
        session: session.id().to_owned(),
        ..JobCall::default()
    };
    let remote = RemoteJob {
        api: &api,
        call: &call,
        keys: call.keys(),
        verbose: exec.verbose,
    };

    remote.print_step(&format!("Session: {}", session.id()));
    let ended = tokio::select! {
        ended = remote.ask(&exec, &job, wait, replication) => ended,
        lost = session.lost() => {
            let text = format!("Session lost ({lost:?}) while the command was running");
            Err(Failure::new(Kind::Conflict, text))
        }
        _ = terminate.recv() => {
            Err(Failure::new(Kind::Failed, "interrupted while the command was running"))
        }
        _ = interrupt.recv() => {
            Err(Failure::new(Kind::Failed, "interrupted while the command was running"))
        }
    };

    // The keys are removed however the command has ended.
    let cleared = remote.clear(session).await;
    api.client.shutdown().await;
    match cleared {
        // Report the first error.
        Err(failure) if ended.is_ok() => Err(failure),
        _ => ended,
    }
}

/// A running request.
struct RemoteJob<'a> {
    api: &'a Api,
    call: &'a JobCall,
    keys: JobKeys,
    verbose: bool,
}

impl RemoteJob<'_> {
    fn print_step(&self, text: &str) {
        if self.verbose {
            print_note(text);
        }
    }

    /// Writes the job, fires the event, and follows the results until the nodes are silent for
    /// `wait`. `replication` is the pause between the write and the event.
    async fn ask(
        &self,
        exec: &Exec,
        job: &Job,
        wait: Duration,
        replication: Duration,
    ) -> CommandResult {
        let json = |error| Failure::caused_by(Kind::Failed, "writing JSON", &error);

        // The job is written as a lock of the session, so that it is deleted with the session.
        let how = KvPut {
            acquire: Some(self.call.session.clone()),
            ..KvPut::default()
        };
        let job = serde_json::to_vec(job).map_err(json)?;
        // The event has a digest of the job, so that a client that may only write keys cannot
        // replace it.
        let call = serde_json::to_vec(&self.call.clone().with_digest(&job)).map_err(json)?;
        if !self
            .api
            .client
            .kv()
            .put(&self.keys.job(), job, &how)
            .await?
        {
            return Err(Failure::new(
                Kind::Conflict,
                format!("another session holds {}", self.keys.job()),
            ));
        }

        // The nodes read the job when they get the event, perhaps from a server that lags.
        tokio::time::sleep(replication).await;
        let target = Target::of("/v1/event/fire/", event::EXEC)
            .maybe("node", Some(&exec.node))
            .maybe("service", Some(&exec.service))
            .maybe("tag", Some(&exec.tag));
        self.api.put("Error firing event", target, call).await?;
        self.print_step("Event fired; waiting for nodes");

        let tally = &mut Tally::default();
        let mut lines = Lines::default();
        let started = Instant::now();
        let followed = self.follow(wait, tally, &mut lines).await;
        // Unfinished lines are printed also after an error. A closed output ends the command.
        let is_output_open = write_if_read(&lines.unfinished_lines())? && followed?;
        if !is_output_open {
            return Ok(0);
        }

        print_note(tally.to_string());
        self.print_step(&format!(
            "Completed in {:.2} seconds",
            started.elapsed().as_secs_f64()
        ));
        Ok(if tally.is_success() { 0 } else { FAILED_THERE })
    }

    /// Prints results until the nodes are silent. Returns whether the output is still being read.
    async fn follow(
        &self,
        wait: Duration,
        tally: &mut Tally,
        lines: &mut Lines,
    ) -> Result<bool, Failure> {
        let client = &self.api.client;
        let folder = self.keys.folder();
        let mut tree = Tree::new(self.keys.clone());
        let mut options = ReadOptions::default();
        let mut quiet = Instant::now() + wait;
        loop {
            let read = tokio::select! {
                read = client.kv().keys(folder, None, &options) => read?,
                () = sleep_until(quiet) => return Ok(true),
            };
            // A lower index means that the registry was restored: read from the start.
            let went_back = options.index.is_some_and(|index| read.meta.index < index);
            options.index = (!went_back).then_some(read.meta.index);
            let results = tree.new_results(&read.value);
            for result in &results {
                if !write_if_read(&self.process(result, tally, lines).await?)? {
                    return Ok(false);
                }
            }
            if !results.is_empty() {
                quiet = Instant::now() + tally.silence_limit(wait);
            }
        }
    }

    /// Handles a key that a node has written for the job: its acknowledgement, a piece of output,
    /// or its exit code. Updates the `tally`, and returns the output to print.
    async fn process(
        &self,
        result: &NodeResult,
        tally: &mut Tally,
        lines: &mut Lines,
    ) -> Result<Vec<u8>, Failure> {
        let node = &result.node;
        if result.part == Part::Ack {
            tally.acknowledged();
            self.print_step(&format!("==> {node}: acknowledged event"));
            return Ok(Vec::new());
        }

        let key = self.keys.key(node, result.part);
        let Some(row) = self
            .api
            .client
            .kv()
            .get(&key, &ReadOptions::default())
            .await?
            .value
        else {
            // The key is deleted only with the session, whose end is reported elsewhere.
            return Ok(Vec::new());
        };
        let unusable = |error: &dyn std::error::Error| {
            Failure::caused_by(Kind::Failed, format!("{key} has an invalid value"), error)
        };
        let value = row.bytes().map_err(|error| unusable(&error))?;

        // Output without bytes is a heartbeat of a command that prints nothing.
        if result.part != Part::Exit {
            if value.is_empty() {
                self.print_step(&format!("==> {node}: heartbeat received"));
            }
            return Ok(lines.push(node, &value));
        }

        let text = String::from_utf8_lossy(&value);
        let code = text
            .trim()
            .parse()
            .map_err(|error: std::num::ParseIntError| unusable(&error))?;
        tally.completed(code);
        print_note(format!("==> {node}: finished with exit code {code}"));
        Ok(lines.unfinished_line(node))
    }

    /// Ends the session, which deletes its keys, and deletes any others.
    async fn clear(&self, session: Session) -> Result<(), Failure> {
        session.end().await;
        self.api
            .client
            .kv()
            .delete(self.keys.folder(), KvRemove::Prefix)
            .await?;
        Ok(())
    }
}
