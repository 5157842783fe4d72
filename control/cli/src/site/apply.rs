//! `site apply`: shows what a file changes, and writes it against the revision that was compared.

use std::path::PathBuf;

use callboard_common::responses::site::{AppliedRevision, SiteText};
use callboard_proto::site::{Description, Site};
use clap::Args;
use serde_json::json;

use super::changes::{differences, in_words, undone};
use super::effects::Effects;
use super::members::{check_addresses, name_the_hosts, running_members};
use super::seen::{self, Copy};
use super::{check, show};
use crate::client::{Api, ClientFlags, Target, decode};
use crate::confirm::Consent;
use crate::error::{CommandResult, Failure, Kind, PROBLEMS_FOUND};
use crate::input::file_text;
use crate::output::{print_line, print_note};

#[derive(Debug, Args)]
pub(crate) struct Apply {
    /// Only check and show the changes; exit with 8 if there are any
    #[arg(long)]
    dry_run: bool,
    /// State that you have seen this revision, so that the file may undo its changes
    #[arg(long, value_name = "NUMBER")]
    seen: Option<u64>,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    client: ClientFlags,
    /// The file
    #[arg(default_value = "site.toml")]
    file: PathBuf,
}

impl Apply {
    pub(super) async fn run(self) -> CommandResult {
        let name = self.file.to_string_lossy();
        let text = file_text(&name)?;
        let wanted = check::read(&name, &text)?.description;

        let api = self.client.api()?.current();
        let datacenter = api.asked_datacenter().await?;
        let site = show::read(&api, &datacenter).await?;
        let copy = Copy::at(&self.file);
        self.refuse_undoing(&copy, &wanted, &site)?;
        let members = running_members(&api, &datacenter).await?;
        check_addresses(&wanted, members.as_ref())?;

        let effects = Effects::read(&api, &site.description, &wanted).await?;
        let mut changes = in_words(&differences(&site.description, &wanted));
        changes.extend(effects.intentions_in_words());
        for change in &changes {
            print_line(change)?;
        }
        effects.warn(&api).await;
        if self.dry_run && !changes.is_empty() {
            return Ok(PROBLEMS_FOUND);
        }
        if self.dry_run {
            return print_line("Nothing would change").map(|()| 0);
        }

        self.ask_for_removals(&site.description, &wanted)?;
        let applied = write(&api, &datacenter, site.revision(), text).await?;
        let verb = if changes.is_empty() {
            "Kept"
        } else {
            "Applied"
        };
        print_line(format!("{verb} revision {}", applied.number))?;

        if let Err(failure) = copy.note_applied(&wanted, &applied.id) {
            print_note(format!(
                "warning: {}; the next change of this copy needs -seen {}",
                failure.line(),
                applied.number
            ));
        }
        name_the_hosts(&api, &datacenter, &wanted, members.as_ref()).await?;
        Ok(0)
    }

    /// Refuses a file that lacks a change which was applied after the last revision that its author
    /// has seen.
    fn refuse_undoing(&self, copy: &Copy, file: &Description, site: &Site) -> Result<(), Failure> {
        let Some(last) = site.revisions.last().filter(|_| *site.description != *file) else {
            return Ok(());
        };
        let name = self.file.display();
        let number = last.number;

        let seen = copy
            .last_seen(file, site)
            .max(self.seen.filter(|it| *it <= number));
        let revision = site.revisions.iter().find(|it| Some(it.number) == seen);
        let Some(base) = revision.and_then(|it| seen::description(&it.text)) else {
            let text = format!(
                "{name} does not descend from any applied file, so it may undo changes; it would:"
            );
            let changes = in_words(&differences(&site.description, file));
            return Err(conflict(text, changes).hint(format!(
                "if it is made from revision {number}, which `callboard site show` prints, add -seen \
                 {number}. A pipeline needs the git history of the file, and no shallow clone"
            )));
        };

        let lost = undone(&base, &site.description, file);
        if lost.is_empty() {
            return Ok(());
        }
        let text = format!(
            "{name} would undo changes that its author has not seen; the last is revision {number}, \
             by {:?}",
            last.author
        );
        let lost = in_words(&lost).into_iter();
        let lost = lost.map(|change| format!("the file lacks this: {change}"));
        Err(conflict(text, lost.collect()).hint(format!(
            "pull them into the file; `callboard site show` prints the applied one. To undo them, add \
             -seen {number}"
        )))
    }

    fn ask_for_removals(&self, old: &Description, new: &Description) -> Result<(), Failure> {
        let services = old.services.keys();
        let hosts = old.hosts.keys().filter(|it| !new.hosts.contains_key(*it));
        let removed: Vec<String> = services
            .filter(|it| !new.services.contains_key(*it))
            .cloned()
            .chain(hosts.map(|name| format!("the host {name}")))
            .collect();

        let mut questions = Vec::new();
        if !removed.is_empty() {
            questions.push(format!("Remove {}?", removed.join(", ")));
        }
        for service in new
            .services
            .keys()
            .filter(|it| leaves_its_data(old, new, it))
        {
            questions.push(format!(
                "Move {service} without its data? Sync its former host first, so that the two never \
                 take calls at once."
            ));
        }

        if questions.is_empty() {
            return Ok(());
        }
        self.consent.require(&questions.join(" "))
    }
}

/// Whether a service that may keep data loses all of its hosts.
fn leaves_its_data(old: &Description, new: &Description, service: &str) -> bool {
    let former = old.services.get(service).map(Vec::as_slice);
    let former = former.unwrap_or_default();
    let mut hosts = former.iter().flat_map(|placement| &placement.hosts);
    former
        .iter()
        .any(|placement| placement.unit.may_keep_data())
        && hosts.all(|host| new.unit(service, host).is_none())
}

fn conflict(text: String, causes: Vec<String>) -> Failure {
    Failure {
        causes,
        ..Failure::new(Kind::Conflict, text)
    }
}

async fn write(
    api: &Api,
    datacenter: &str,
    replaced: u64,
    text: String,
) -> Result<AppliedRevision, Failure> {
    let doing = "applying the file";
    let target = Target::of("/v1/site/file/", datacenter).parameter("cas", replaced);
    match api.put_json(doing, target, &json!(SiteText { text })).await {
        Ok(response) => decode(doing, &response),
        Err(failure) if failure.kind == Kind::Conflict => {
            Err(failure.hint("another run compares the file with the present revision"))
        }
        Err(failure) if failure.kind == Kind::NotFound => {
            Err(failure.hint("upgrade the servers and this agent first"))
        }
        Err(failure) => Err(failure),
    }
}
