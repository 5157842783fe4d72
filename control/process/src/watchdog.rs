//! Kills the processes of a program if its owner dies, even by SIGKILL, or falls silent.
//!
//! The watchdog is this binary under another name. It reads orders from a pipe, and kills the
//! program's family when the pipe ends, or when the next order is late.

use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use rustix::process::Pid;

use crate::family::Family;

/// The name under which this binary is the watchdog.
const WATCHDOG: &str = "callboard-watchdog";
/// The running binary on Linux, by a name that `pkill callboard` does not match.
const THIS_BINARY: &str = "/proc/self/exe";

/// A line in the pipe.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Order {
    /// The program's process group; none once it is empty, because its id may then be reused.
    Group(Option<Pid>),
    /// The time within which the next order arrives.
    NextWithin(Duration),
}

impl Order {
    fn line(self) -> String {
        match self {
            Order::Group(id) => format!("group {}\n", Pid::as_raw(id)),
            Order::NextWithin(time) => format!("within {}\n", time.as_millis()),
        }
    }

    fn parse(line: &str) -> Option<Order> {
        Some(match line.split_once(' ')? {
            ("group", id) => Order::Group(Pid::from_raw(id.parse().ok()?)),
            ("within", ms) => Order::NextWithin(Duration::from_millis(ms.parse().ok()?)),
            _ => return None,
        })
    }
}

/// A running watchdog. Dropping it ends it, and leaves the program alone.
#[derive(Debug)]
pub(crate) struct Watchdog(Child);

impl Watchdog {
    /// Starts the watchdog of a program that has yet to start, so that it never runs unwatched.
    pub(crate) fn start(family: &Family) -> io::Result<Watchdog> {
        let binary = if Path::new(THIS_BINARY).exists() {
            THIS_BINARY.into()
        } else {
            std::env::current_exe()?
        };

        // The watchdog has a group of its own, so that a signal to its owner's group spares it.
        let mut command = Command::new(binary);
        command.arg0(WATCHDOG).arg(family.mark()).process_group(0);
        let watchdog = command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Watchdog(watchdog))
    }

    /// Sends an order. Fails if the watchdog has ended.
    pub(crate) fn send(&self, order: Order) -> io::Result<()> {
        let mut pipe = self.0.stdin.as_ref().ok_or(io::ErrorKind::BrokenPipe)?;
        pipe.write_all(order.line().as_bytes())
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill().and_then(|()| self.0.wait()) {
            tracing::warn!(%error, "could not end the watchdog of a program");
        }
    }
}

/// Runs the watchdog, if this process was started as one.
pub(crate) fn run() -> Option<ExitCode> {
    let mut arguments = std::env::args_os();
    if arguments.next()? != WATCHDOG {
        return None;
    }
    let mut family = Family::with_mark(arguments.next()?.into_string().ok()?);

    // A read has no time limit, so a thread does it. The channel ends with the pipe.
    let (sender, orders) = mpsc::channel();
    std::thread::spawn(move || {
        let mut lines = io::stdin().lines().map_while(Result::ok);
        lines.try_for_each(|line| sender.send(Order::parse(&line)?).ok())
    });

    let mut silence_max = Duration::MAX;
    while let Ok(order) = orders.recv_timeout(silence_max) {
        match order {
            Order::Group(id) => family.set_group(id),
            Order::NextWithin(time) => silence_max = time,
        }
    }

    family.kill();
    Some(ExitCode::SUCCESS)
}
