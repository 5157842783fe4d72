//! Chooses the long steps of a run, and their order.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use super::changes::Repository;
use super::record::Record;
use super::request::Request;
use super::steps::{Group, LongStep};

/// A step that the user has asked for.
pub(super) struct Candidate {
    pub(super) long: &'static LongStep,
    pub(super) group: &'static Group,
    /// `None` if it has never passed, or at a commit that git does not know.
    last_pass: Option<LastPass>,
}

struct LastPass {
    commits_ago: u32,
    /// Its place in the record, which orders the passes at one commit.
    position: usize,
    /// Whether a change since then concerns the step.
    is_outdated: bool,
}

impl Candidate {
    /// The key by which the stalest step comes first.
    fn freshness(&self) -> Option<(Reverse<u32>, usize)> {
        let pass = self.last_pass.as_ref()?;
        Some((Reverse(pass.commits_ago), pass.position))
    }

    fn is_outdated(&self) -> bool {
        self.last_pass.as_ref().is_none_or(|pass| pass.is_outdated)
    }
}

impl fmt::Display for Candidate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:<12} {:>3} min, ",
            self.long.step.name, self.long.minutes
        )?;

        let Some(pass) = &self.last_pass else {
            return f.write_str("no known pass");
        };
        match pass.commits_ago {
            0 => f.write_str("passed at this commit")?,
            1 => f.write_str("passed 1 commit ago")?,
            count => write!(f, "passed {count} commits ago")?,
        }
        if pass.is_outdated {
            f.write_str(", concerned by a change since")?;
        }
        Ok(())
    }
}

/// Returns the steps that a request selects, in the order of the groups.
pub(super) fn candidates(
    groups: &'static [Group],
    request: &Request,
    record: &Record,
    repository: &Repository,
) -> Result<Vec<Candidate>, String> {
    let since = request.since.as_deref();
    let since = since
        .map(|other| repository.fork_point(other))
        .transpose()?;

    let mut candidates = Vec::new();
    for (group, long) in named(groups, request.names.as_deref())? {
        let candidate = Candidate {
            long,
            group,
            last_pass: last_pass(long, record, repository)?,
        };

        if request.only_changed && !candidate.is_outdated() {
            continue;
        }
        if let Some(commit) = &since
            && !repository.has_changed(commit, &long.pathspecs())?
        {
            continue;
        }
        candidates.push(candidate);
    }
    Ok(candidates)
}

/// Returns the steps that have one of the names, or whose group has one.
fn named(
    groups: &'static [Group],
    names: Option<&[String]>,
) -> Result<Vec<(&'static Group, &'static LongStep)>, String> {
    let mut steps: Vec<(&Group, &LongStep)> = groups
        .iter()
        .flat_map(|group| group.steps.iter().map(move |long| (group, long)))
        .collect();
    let Some(names) = names else {
        return Ok(steps);
    };

    let has_name = |(group, long): &(&Group, &LongStep), name: &String| {
        group.name == name || long.step.name == name
    };
    for name in names {
        if !steps.iter().any(|step| has_name(step, name)) {
            return Err(format!(
                "unknown step {name:?}; `cargo verify long --list` lists the steps"
            ));
        }
    }

    steps.retain(|step| names.iter().any(|name| has_name(step, name)));
    Ok(steps)
}

fn last_pass(
    long: &LongStep,
    record: &Record,
    repository: &Repository,
) -> Result<Option<LastPass>, String> {
    let name = long.step.name;
    let Some((commit, position)) = record.commit(name).zip(record.position(name)) else {
        return Ok(None);
    };
    let Some(commits_ago) = repository.commits_since(commit) else {
        return Ok(None);
    };

    Ok(Some(LastPass {
        commits_ago,
        position,
        is_outdated: repository.has_changed(commit, &long.pathspecs())?,
    }))
}

/// The expected time of these steps, with one build for each of their groups.
pub(super) fn minutes_for(candidates: &[Candidate]) -> u64 {
    let builds: BTreeMap<&str, u64> = candidates
        .iter()
        .map(|candidate| (candidate.group.name, candidate.group.build_minutes))
        .collect();
    let steps = candidates.iter().map(|candidate| candidate.long.minutes);
    steps.chain(builds.into_values()).sum()
}

/// The steps of a run that have not begun.
pub(super) struct Rotation {
    waiting: Vec<Candidate>,
    /// The time for the whole run.
    time: Option<Duration>,
    /// The groups whose build an earlier step of this run has made.
    built: BTreeSet<&'static str>,
}

impl Rotation {
    /// With a time, the stalest steps come first. Otherwise the order stays.
    pub(super) fn new(mut candidates: Vec<Candidate>, time: Option<Duration>) -> Rotation {
        if time.is_some() {
            candidates.sort_by_key(Candidate::freshness);
        }
        Rotation {
            waiting: candidates,
            time,
            built: BTreeSet::new(),
        }
    }

    /// Takes the first step that is expected to end in time, when the run is `elapsed` old.
    pub(super) fn next(&mut self, elapsed: Duration) -> Option<&'static LongStep> {
        let ends_in_time = |candidate: &Candidate| {
            let end = elapsed + self.expected(candidate);
            self.time.is_none_or(|time| end <= time)
        };
        let position = self.waiting.iter().position(ends_in_time)?;

        let candidate = self.waiting.remove(position);
        self.built.insert(candidate.group.name);
        Some(candidate.long)
    }

    /// Returns the steps for which the time did not suffice.
    pub(super) fn left(self) -> Vec<Candidate> {
        self.waiting
    }

    fn expected(&self, candidate: &Candidate) -> Duration {
        let mut minutes = candidate.long.minutes;
        if !self.built.contains(candidate.group.name) {
            minutes += candidate.group.build_minutes;
        }
        Duration::from_mins(minutes)
    }
}

#[cfg(test)]
#[path = "rotation_tests.rs"]
mod tests;
