//! Counts the crashes among the instances of one version.
//!
//! Callers avoid a dead instance within a moment, so its crash hardly shows in their calls. `run`
//! reports how its application has ended, and a drain announces a planned stop. At any other
//! instance, a crash is any sign that it has stopped serving, or was started again.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use callboard_proto::api::traffic::ProcessExit;

/// Signs of trouble at one instance within this time are one crash.
const SAME_CRASH: Duration = Duration::from_secs(10);
/// How long the report of an end may come after its first sign.
const DRAIN: Duration = Duration::from_secs(30);
/// The number of crashes whose time is kept.
const KEPT: usize = 1000;

/// The node and the ID of an instance.
pub(crate) type InstanceKey = (String, String);

/// An instance as the registry has it now.
#[derive(Debug, Clone)]
pub(crate) struct InstanceStatus {
    pub(crate) key: InstanceKey,
    /// The index of its registration, which reveals a restart between two looks.
    pub(crate) created: u64,
    /// The mark by which its process names it in a report.
    pub(crate) owner: Option<String>,
    pub(crate) health: Health,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Health {
    Usable,
    Draining,
    /// One of its own checks is critical.
    Failing,
    /// It is in maintenance, or its node has failed. The version is not at fault.
    Excused,
}

#[derive(Debug, Default)]
pub(crate) struct Crashes {
    instances: BTreeMap<InstanceKey, Instance>,
    /// Oldest first.
    times: VecDeque<(Instant, InstanceKey)>,
    /// How the last one ended, if that was reported.
    last_exit: Option<ProcessExit>,
    /// Since when half of the instances are dead.
    pub(crate) dead_since: Option<Instant>,
}

#[derive(Debug)]
struct Instance {
    created: u64,
    owner: Option<String>,
    life: Life,
    /// Until when a refused connection belongs to its last start.
    settling_until: Instant,
    /// When a sign last counted as its crash.
    guessed: Option<Instant>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Life {
    /// It has not been usable yet, or is excused.
    Idle,
    Serving,
    /// It drains, or has ended as planned.
    Stopped,
    Crashed,
    /// It was deregistered while it served. That is a crash if it is started again, and otherwise
    /// the service may have been scaled down.
    Deregistered,
    /// It was deregistered after its crash.
    DeregisteredAfterCrash,
}

impl Crashes {
    /// Takes the present instances. `is_registered` tells an instance that has gone from one that
    /// has changed its version.
    pub(crate) fn observe(
        &mut self,
        present: &[InstanceStatus],
        is_registered: impl Fn(&InstanceKey) -> bool,
        now: Instant,
    ) {
        // What is left after the present instances are taken out has been deregistered. It is kept
        // if it has served.
        let mut absent = std::mem::take(&mut self.instances);
        let known: Vec<_> = present
            .iter()
            .map(|status| absent.remove(&status.key))
            .collect();
        absent.retain(|key, instance| instance.life != Life::Idle && !is_registered(key));
        for instance in absent.values_mut() {
            instance.life = match instance.life {
                Life::Serving | Life::Deregistered => Life::Deregistered,
                Life::Stopped => Life::Stopped,
                _ => Life::DeregisteredAfterCrash,
            };
        }

        for (status, known) in present.iter().zip(known) {
            // A scheduler gives the successor of a crashed instance another ID.
            let before = known.or_else(|| absent.pop_first().map(|(_, gone)| gone));
            self.follow(status, before, now);
        }
        self.instances.append(&mut absent);

        // The version is dead once half of its instances have crashed, or more than half are gone.
        let crashed = self.count_of(Life::Crashed) + self.count_of(Life::DeregisteredAfterCrash);
        let serving = self.count_of(Life::Serving);
        let is_dead = crashed >= serving.max(1) || self.dead() > serving;
        self.dead_since = is_dead.then(|| self.dead_since.unwrap_or(now));
    }

    /// Notes that an instance has refused a connection. A process that is restarted at once shows
    /// in no other way.
    pub(crate) fn refused_at(&mut self, key: &InstanceKey, now: Instant) {
        let Some(instance) = self.instances.get_mut(key) else {
            return;
        };
        if instance.life == Life::Serving && now >= instance.settling_until {
            instance.settling_until = now + SAME_CRASH;
            instance.guessed = Some(now);
            self.record(key, now);
        }
    }

    /// Takes the report of how an application has ended, in place of the signs of that end.
    pub(crate) fn exited(&mut self, owner: &str, exit: ProcessExit, now: Instant) {
        let mut instances = self.instances.iter_mut();
        let Some((key, instance)) = instances.find(|(_, it)| it.owner.as_deref() == Some(owner))
        else {
            return;
        };

        let key = key.clone();
        if let Some(guessed) = instance.guessed.take().filter(|at| now < *at + DRAIN) {
            self.times
                .retain(|(at, crashed)| (*at, crashed) != (guessed, &key));
        }
        instance.owner = None;

        // An instance that has not served yet may be waiting for what it needs.
        if instance.life == Life::Idle {
            return;
        }
        instance.life = if exit.is_crash() {
            Life::Crashed
        } else {
            Life::Stopped
        };
        if exit.is_crash() {
            self.record(&key, now);
            self.last_exit = Some(exit);
        }
    }

    /// The instance of the last crash in words, with its end if that is known.
    pub(crate) fn last(&self) -> String {
        match (self.times.back(), self.last_exit) {
            (None, _) => String::new(),
            (Some((_, (node, id))), None) => format!("{id} on {node}"),
            (Some((_, (node, id))), Some(exit)) => format!("{id} on {node}, which {exit}"),
        }
    }

    /// The number of crashes whose age is in a range.
    pub(crate) fn count(&self, ages: std::ops::Range<Duration>, now: Instant) -> usize {
        self.times
            .iter()
            .filter(|(time, _)| ages.contains(&now.saturating_duration_since(*time)))
            .count()
    }

    pub(crate) fn total(&self) -> usize {
        self.times.len()
    }

    /// The instances that have served and have not come back.
    pub(crate) fn dead(&self) -> usize {
        self.started() - self.count_of(Life::Serving)
    }

    /// The instances that serve or should.
    pub(crate) fn started(&self) -> usize {
        self.instances.len() - self.count_of(Life::Idle)
    }

    /// Updates an instance from what the registry has now, and counts its crash if it has had one.
    fn follow(&mut self, status: &InstanceStatus, before: Option<Instance>, now: Instant) {
        let mut instance = before.unwrap_or(Instance {
            created: status.created,
            life: Life::Idle,
            settling_until: now,
            owner: None,
            guessed: None,
        });

        // An instance that restarted between two calls of this function has a new registration
        // index. One that was deregistered while it served, and is back, was restarted too.
        let has_crashed = match instance.life {
            Life::Serving => status.health == Health::Failing || status.created != instance.created,
            Life::Deregistered => true,
            Life::Idle | Life::Stopped | Life::Crashed | Life::DeregisteredAfterCrash => false,
        };
        // Another sign may have shown the same crash already.
        let is_counted = instance.guessed.is_some_and(|at| now < at + SAME_CRASH);
        if has_crashed && !is_counted {
            instance.guessed = Some(now);
            self.record(&status.key, now);
        }

        // An instance that has not served yet is still starting, and has not crashed. So is the
        // successor of one that has stopped.
        let life = match (status.health, instance.life) {
            (Health::Usable, _) => Life::Serving,
            (Health::Excused, _) | (_, Life::Idle) => Life::Idle,
            (Health::Draining, Life::Serving) | (_, Life::Stopped)
                if status.created == instance.created =>
            {
                Life::Stopped
            }
            (_, Life::Stopped) => Life::Idle,
            (Health::Failing | Health::Draining, _) => Life::Crashed,
        };
        // Callers report the refused connections of a restart seconds after its end. Until
        // `settling_until`, such reports therefore count as no further crash.
        if has_crashed || instance.life != Life::Serving {
            instance.settling_until = now + SAME_CRASH;
        }
        instance.life = life;
        instance.created = status.created;
        instance.owner.clone_from(&status.owner);
        self.instances.insert(status.key.clone(), instance);
    }

    fn record(&mut self, key: &InstanceKey, now: Instant) {
        if self.times.len() == KEPT {
            self.times.pop_front();
        }
        self.times.push_back((now, key.clone()));
        self.last_exit = None;
    }

    fn count_of(&self, life: Life) -> usize {
        self.instances
            .values()
            .filter(|instance| instance.life == life)
            .count()
    }
}
