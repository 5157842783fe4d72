//! `config apply`: has a server plan the way to the entries of a directory, and makes those writes.
//!
//! Each write is conditional, so it replaces only what the difference has shown.

use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use callboard_common::responses::config_plan::{
    ConfigObstacle, ConfigPlan, ConfigStep, WANTED_BYTES_MAX,
};
use callboard_proto::api::config::ConfigShown;
use callboard_proto::config_entry::{ConfigEntry, EntryKind};
use clap::Args;
use http::Method;
use ring::digest::{SHA256, digest};
use serde_json::json;

use super::directory::Directory;
use super::effects;
use super::requests::{self, entry_path};
use crate::client::{Api, ClientFlags, Target, decode};
use crate::error::{CommandResult, Failure, Kind, PROBLEMS_FOUND};
use crate::output::{print_line, print_note};
use crate::unified_diff::{self, Compared};

#[derive(Debug, Args)]
pub(super) struct Apply {
    /// Only check and show the difference; exit with 8 if there is one
    #[arg(long)]
    dry_run: bool,
    /// Delete the entries that the directory lacks
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    client: ClientFlags,
    /// Directory with files *.hcl and *.json, also in its subdirectories
    directory: PathBuf,
}

impl Apply {
    pub(super) async fn run(self) -> CommandResult {
        let directory = Directory::read(&self.directory)?;
        let api = self.client.api()?.current();
        let plan = self.plan(&api, &directory).await?;

        match refusal(&plan, &directory) {
            // A job that looks for drift needs no right to write.
            Some(failure) if self.dry_run && failure.kind == Kind::Denied => print_note(
                "warning: the token may not make all these changes, so they were not checked together",
            ),
            Some(failure) => return Err(failure),
            None => {}
        }
        check_pruning(&plan, &directory)?;
        show(&plan, &directory)?;
        effects::show(&api, &plan).await;
        if plan.steps.is_empty() {
            return Ok(0);
        }
        if self.dry_run {
            return Ok(PROBLEMS_FOUND);
        }

        for (made, step) in plan.steps.iter().enumerate() {
            make(&api, step).await.map_err(|failure| {
                failure.hint(format!(
                    "{made} of {} changes were made; another run shows and makes the rest",
                    plan.steps.len()
                ))
            })?;
        }

        for step in &plan.steps {
            crate::enforcement::warn(&api, &step.kind, &step.name).await;
        }

        // No condition covers the entries that needed no write.
        let remaining = self.plan(&api, &directory).await?;
        if let Some(step) = remaining.steps.first() {
            return Err(changed_meanwhile(step)
                .hint("all planned changes were made; another run shows what differs"));
        }
        Ok(0)
    }

    async fn plan(&self, api: &Api, directory: &Directory) -> Result<ConfigPlan, Failure> {
        let body = json!(directory.entries).to_string();
        if body.len() > WANTED_BYTES_MAX {
            let text = format!(
                "the entries have {} bytes as JSON; at most {WANTED_BYTES_MAX} are accepted",
                body.len()
            );
            return Err(Failure::usage(text).hint("apply subdirectories, without -prune"));
        }

        let doing = "Error checking the config entries";
        let target = Target::new("/v1/config-plan").flag("prune", self.prune);
        match api.send(doing, Method::POST, target, body).await {
            Ok(response) => decode(doing, &response),
            Err(failure) if failure.kind == Kind::NotFound => {
                Err(failure.hint("the agent and the servers must be Callboard, not Consul"))
            }
            Err(failure) => Err(failure),
        }
    }
}

/// The error for a plan with obstacles, which names them all.
fn refusal(plan: &ConfigPlan, directory: &Directory) -> Option<Failure> {
    let mut failure = Failure::usage("the entries cannot be applied; nothing was written");
    for step in &plan.steps {
        let reason = match &step.obstacle {
            None => continue,
            Some(ConfigObstacle::Invalid(reason)) => reason,
            Some(ConfigObstacle::Denied(reason)) => {
                failure.kind = Kind::Denied;
                reason
            }
        };
        failure
            .causes
            .push(match directory.file_of(&step.kind, &step.name) {
                Some(file) => format!("{file}: {reason}"),
                None => format!("deleting {}: {reason}", label(step)),
            });
    }
    (!failure.causes.is_empty()).then_some(failure)
}

/// Refuses to delete entries while a file with one is skipped for its name.
fn check_pruning(plan: &ConfigPlan, directory: &Directory) -> Result<(), Failure> {
    let misnamed = directory.misnamed_files();
    if misnamed.is_empty() || plan.steps.iter().all(|step| step.after.is_some()) {
        return Ok(());
    }

    let failure =
        Failure::usage("-prune may delete the entry of a skipped file; nothing was written")
            .hint("name it *.hcl or *.json, or move it out of the directory");
    let causes = misnamed
        .iter()
        .map(|path| format!("{path} looks like an entry"));
    Err(Failure {
        causes: causes.collect(),
        ..failure
    })
}

/// Prints the difference of each entry, and their numbers.
fn show(plan: &ConfigPlan, directory: &Directory) -> Result<(), Failure> {
    for step in &plan.steps {
        let file = directory.file_of(&step.kind, &step.name);
        unified_diff::print(
            (&label(step), step.before.as_ref().map(compared).as_ref()),
            (
                file.unwrap_or_default(),
                step.after.as_ref().map(compared).as_ref(),
            ),
        )?;
    }

    let created = plan
        .steps
        .iter()
        .filter(|step| step.before.is_none())
        .count();
    let deleted = plan
        .steps
        .iter()
        .filter(|step| step.after.is_none())
        .count();
    let changed = plan.steps.iter().filter(|step| !step.interim).count() - created - deleted;
    // An entry without a file is changed, and not deleted, if a site needs a part of it.
    let has_file = |step: &&ConfigStep| directory.file_of(&step.kind, &step.name).is_some();
    let written = plan.steps.iter().filter(|step| !step.interim);
    let unchanged = directory.entries.len() - written.filter(has_file).count();
    print_line(format!(
        "{created} to create, {changed} to change, {deleted} to delete, {unchanged} unchanged"
    ))?;

    if !plan.kept.is_empty() {
        print_note(format!(
            "Stored entries without a file: {}. They stay; -dry-run -prune shows them",
            plan.kept.len()
        ));
    }
    Ok(())
}

fn compared(entry: &ConfigEntry) -> Compared {
    let mut shown = json!(entry);

    // The difference ends up in the logs of pipelines.
    if entry.kind() == EntryKind::InlineCertificate
        && let Some(key) = shown.get_mut("PrivateKey")
    {
        let hash = digest(&SHA256, key.as_str().unwrap_or_default().as_bytes());
        *key = format!("hidden, SHA-256 {}", STANDARD.encode(hash)).into();
    }
    (format!("{shown:#}\n").into_bytes(), None)
}

/// Makes one write or deletion, unless its entry differs from what was shown.
async fn make(api: &Api, step: &ConfigStep) -> Result<(), Failure> {
    let mut index = step.modify_index;
    loop {
        let conflict = match send(api, step, index).await {
            Err(failure) if failure.kind == Kind::Conflict => failure,
            result => return result,
        };
        let stored: Option<ConfigShown> = api
            .json_if(&conflict.text, entry_path(&step.kind, &step.name))
            .await?;
        let stored_index = stored.as_ref().map_or(0, |stored| stored.modify_index.0);
        let entry = stored.map(|stored| stored.entry);

        // Two pipelines often apply the same commit. After an interim step, the last one decides.
        if entry == step.after || (step.interim && entry != step.before) {
            return print_line(format!(
                "Config entry already changed by another client: {}",
                label(step)
            ));
        }
        if entry != step.before {
            return Err(changed_meanwhile(step));
        }
        if stored_index == index {
            return Err(conflict);
        }

        // Only the index has moved, as after an interim step.
        index = stored_index;
    }
}

async fn send(api: &Api, step: &ConfigStep, index: u64) -> Result<(), Failure> {
    let ConfigStep { kind, name, .. } = step;
    if let Some(entry) = &step.after {
        requests::write(api, kind, name, &json!(entry), Some(index)).await?;
        print_line(format!("Config entry written: {kind}/{name}"))
    } else {
        requests::delete(api, kind, name, Some(index)).await?;
        print_line(format!("Config entry deleted: {kind}/{name}"))
    }
}

fn changed_meanwhile(step: &ConfigStep) -> Failure {
    let text = format!("another client has changed {} meanwhile", label(step));
    Failure::new(Kind::Conflict, text)
}

fn label(step: &ConfigStep) -> String {
    format!("{}/{}", step.kind, step.name)
}
