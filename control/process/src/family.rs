//! Finds all processes that a program has started, also those that have left its process group, as
//! `timeout`, `setsid` and a shell with job control do.
//!
//! A process belongs to the family if it is in the group, has inherited a variable that marks the
//! program, or is the child of a member. That needs Linux; elsewhere only the group is known.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

/// A process. The start time tells it from a later one with the same id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Identity {
    pid: i32,
    start_ticks: u64,
}

/// What the system says about a process that has not ended.
#[derive(Debug, Clone, Copy)]
struct Process {
    identity: Identity,
    parent: i32,
    group: i32,
    session: i32,
}

/// The members that a caller waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Members {
    All,
    InGroup,
    /// A daemon has a session of its own.
    ExceptDaemons,
}

/// The processes of one program.
#[derive(Debug)]
pub(crate) struct Family {
    mark: String,
    group: Option<Pid>,
    /// The members that were found last. They stay members when their parents end.
    known: HashSet<Identity>,
}

impl Family {
    /// Whether the system lists its processes.
    pub(crate) fn is_visible() -> bool {
        system::own().is_some()
    }

    /// Returns the family of a program that has yet to start.
    pub(crate) fn new() -> Family {
        // The name is unique, so a program that is started by another has the marks of both.
        let random = RandomState::new().hash_one(std::process::id());
        Family::with_mark(format!("CALLBOARD_FAMILY_{random:016X}"))
    }

    pub(crate) fn with_mark(mark: String) -> Family {
        Family {
            mark,
            group: None,
            known: HashSet::new(),
        }
    }

    /// Returns the name of the variable that the program must get.
    pub(crate) fn mark(&self) -> &str {
        &self.mark
    }

    pub(crate) fn group(&self) -> Option<Pid> {
        self.group
    }

    pub(crate) fn set_group(&mut self, group: Option<Pid>) {
        self.group = group;
    }

    /// Looks through all processes for the members.
    pub(crate) fn search(&mut self) {
        let (mut found, mut others): (Vec<Process>, Vec<Process>) =
            system::all().into_iter().partition(|process| {
                self.known.contains(&process.identity)
                    || self.is_in_group(process)
                    || system::has_variable(process.identity.pid, &self.mark)
            });

        self.known.clear();
        while let Some(Process { identity, .. }) = found.pop() {
            self.known.insert(identity);
            found.extend(others.extract_if(.., |other| other.parent == identity.pid));
        }
    }

    /// Returns whether one of these members runs. Searches only when the known ones have ended.
    pub(crate) fn has(&mut self, members: Members) -> bool {
        if self.has_known(members) {
            return true;
        }
        self.search();
        self.has_known(members)
    }

    fn has_known(&self, members: Members) -> bool {
        let own_session = system::own().map(|own| own.session);
        let mut running = self.known.iter().filter_map(|identity| {
            system::process(identity.pid).filter(|process| process.identity == *identity)
        });
        running.any(|process| match members {
            Members::All => true,
            Members::InGroup => self.is_in_group(&process),
            Members::ExceptDaemons => Some(process.session) == own_session,
        })
    }

    fn is_in_group(&self, process: &Process) -> bool {
        self.group
            .is_some_and(|id| id.as_raw_nonzero().get() == process.group)
    }

    /// Sends a signal to each member.
    pub(crate) fn signal(&mut self, signal: Signal) {
        self.search();
        send(&self.known, signal);
    }

    /// Kills all members, also those that are started meanwhile.
    pub(crate) fn kill(&mut self) {
        // The search comes first, because it finds some members only by their living parents.
        self.search();
        if let Some(group) = self.group {
            // The group may be empty already.
            let _ = kill_process_group(group, Signal::KILL);
        }

        let mut killed = HashSet::new();
        while !self.known.is_subset(&killed) {
            send(self.known.difference(&killed), Signal::KILL);
            killed.extend(&self.known);
            self.search();
        }
    }
}

fn send<'a>(processes: impl IntoIterator<Item = &'a Identity>, signal: Signal) {
    for pid in processes.into_iter().filter_map(|it| Pid::from_raw(it.pid)) {
        // It has ended since the search, or runs as another user, whom nothing here can stop.
        let _ = kill_process(pid, signal);
    }
}

/// A process that cannot be read has ended, or belongs to another user.
#[cfg(target_os = "linux")]
mod system {
    use std::ffi::OsStr;

    use procfs::process::{Process as Entry, all_processes};

    use super::{Identity, Process};

    /// None if `/proc` is missing, or shows the ids of another namespace.
    pub(super) fn own() -> Option<Process> {
        let own = read(&Entry::myself().ok()?)?;
        (own.identity.pid.cast_unsigned() == std::process::id()).then_some(own)
    }

    pub(super) fn process(pid: i32) -> Option<Process> {
        read(&Entry::new(pid).ok()?)
    }

    /// The processes that are not older than this one, which precedes the program.
    pub(super) fn all() -> Vec<Process> {
        let (Some(own), Ok(entries)) = (own(), all_processes()) else {
            return Vec::new();
        };
        let processes = entries.filter_map(|entry| read(&entry.ok()?));
        processes
            .filter(|process| process.identity.start_ticks >= own.identity.start_ticks)
            .collect()
    }

    pub(super) fn has_variable(pid: i32, name: &str) -> bool {
        let variables = Entry::new(pid).and_then(|entry| entry.environ());
        variables.is_ok_and(|variables| variables.contains_key(OsStr::new(name)))
    }

    fn read(entry: &Entry) -> Option<Process> {
        let stat = entry.stat().ok()?;
        // A process whose first thread has exited looks like a zombie too.
        let has_ended = matches!(stat.state, 'Z' | 'X') && stat.num_threads <= 1;
        (!has_ended).then_some(Process {
            identity: Identity {
                pid: stat.pid,
                start_ticks: stat.starttime,
            },
            parent: stat.ppid,
            group: stat.pgrp,
            session: stat.session,
        })
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use super::Process;

    pub(super) fn own() -> Option<Process> {
        None
    }

    pub(super) fn process(_pid: i32) -> Option<Process> {
        None
    }

    pub(super) fn all() -> Vec<Process> {
        Vec::new()
    }

    pub(super) fn has_variable(_pid: i32, _name: &str) -> bool {
        false
    }
}
