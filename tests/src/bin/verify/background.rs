//! Steps that run at the lowest priority while others run.
//!
//! Downloads and further builds take minutes, and most suites leave the processor idle while they wait for a state.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};

use crate::steps::Outcome;

/// Steps that run one after another, each in a process of its own.
pub(crate) struct Background {
    names: Vec<&'static str>,
    results: Receiver<(&'static str, Outcome, Duration)>,
    running: Arc<Running>,
}

/// The process of the current step.
#[derive(Default)]
struct Running {
    /// It leads a process group, which has everything that it starts.
    group: Mutex<Option<Pid>>,
    is_stopped: AtomicBool,
}

impl Background {
    /// Starts the first of the steps. `program` is this program, by the path that it had before the build step, which replaces
    /// its file.
    pub(crate) fn start(program: &Path, names: Vec<&'static str>) -> Background {
        let (send, results) = channel();
        let running = Arc::new(Running::default());
        let (steps, shared) = (names.clone(), Arc::clone(&running));
        let program = program.to_owned();
        std::thread::spawn(move || {
            for name in steps {
                let start = Instant::now();
                let outcome = shared.run(&program, name);
                if send.send((name, outcome, start.elapsed())).is_err() || shared.is_stopped.load(Ordering::Acquire) {
                    return;
                }
            }
        });
        Background { names, results, running }
    }

    /// Waits for the result of a step and prints it. Returns `None` for a step that does not run here.
    pub(crate) fn wait_for(&mut self, name: &str) -> Option<(Outcome, Duration)> {
        let position = self.names.iter().position(|other| *other == name)?;
        // Results come in the order of the steps.
        self.names.drain(..=position);
        let (_, outcome, elapsed) = self.results.iter().find(|(finished, ..)| *finished == name)?;
        match &outcome {
            Outcome::Passed => println!("── {name} passed in {:.1} s, beside other steps", elapsed.as_secs_f64()),
            Outcome::Skipped(reason) => println!("── {name} skipped: {reason}"),
            Outcome::Failed(output) => println!("{output}"),
        }
        Some((outcome, elapsed))
    }

    /// Ends what still runs.
    pub(crate) fn stop(self) {
        self.running.is_stopped.store(true, Ordering::Release);
        let group = self.running.group.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(group) = *group {
            // It may have ended just now.
            let _ = kill_process_group(group, Signal::TERM);
        }
    }
}

impl Running {
    /// Runs this program again for one step.
    fn run(&self, program: &Path, name: &str) -> Outcome {
        let mut command = Command::new("nice");
        command.args(["-n", "19"]).arg(program).arg(name);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).process_group(0);
        let child = {
            let mut group = self.group.lock().unwrap_or_else(PoisonError::into_inner);
            if self.is_stopped.load(Ordering::Acquire) {
                return Outcome::Skipped("stopped".to_owned());
            }
            match command.spawn() {
                Ok(child) => {
                    *group = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
                    child
                }
                Err(error) => return Outcome::Failed(format!("starting {command:?} failed: {error}")),
            }
        };
        let output = child.wait_with_output();
        *self.group.lock().unwrap_or_else(PoisonError::into_inner) = None;
        let output = match output {
            Ok(output) => output,
            Err(error) => return Outcome::Failed(format!("reading the output of {command:?} failed: {error}")),
        };
        let text = String::from_utf8_lossy(&output.stdout);
        let skipped = format!("{name} skipped: ");
        match text.lines().find_map(|line| line.trim_start().strip_prefix(&skipped)) {
            _ if !output.status.success() => Outcome::Failed(text.into_owned()),
            Some(reason) => Outcome::Skipped(reason.to_owned()),
            None => Outcome::Passed,
        }
    }
}
