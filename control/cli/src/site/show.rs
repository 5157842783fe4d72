//! `site show`: prints what was applied.

use callboard_proto::rfc3339;
use callboard_proto::site::Site;
use clap::Args;

use super::changes::{differences, in_words};
use super::seen;
use crate::client::{Api, ClientFlags, Target};
use crate::error::{CommandResult, Failure, Kind};
use crate::output::{self, cells, print_line, table};

#[derive(Debug, Args)]
pub(crate) struct Show {
    /// Print this revision [default: the last]
    #[arg(long, value_name = "NUMBER")]
    revision: Option<u64>,
    /// List the revisions that the cluster keeps
    #[arg(long, conflicts_with = "revision")]
    history: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl Show {
    pub(super) async fn run(self) -> CommandResult {
        let api = self.client.api()?;
        let site = read(&api, &api.asked_datacenter().await?).await?;
        let Some(first) = site.revisions.first() else {
            let failure = Failure::new(Kind::NotFound, "no file was applied");
            return Err(failure.hint("callboard site apply"));
        };

        if self.history {
            return print_line(history(&site).trim_end()).map(|()| 0);
        }

        let number = self.revision.unwrap_or(site.revision());
        let Some(revision) = site.revisions.iter().find(|it| it.number == number) else {
            let kept = format!("{} to {}", first.number, site.revision());
            let text = format!("there is no revision {number}; the cluster has {kept}");
            return Err(Failure::new(Kind::NotFound, text));
        };
        output::write_value(revision.text.as_bytes()).map(|()| 0)
    }
}

/// The revisions with their first change, the newest first.
fn history(site: &Site) -> String {
    let mut rows = Vec::new();
    let mut before = None;
    for revision in &site.revisions {
        let after = seen::description(&revision.text).unwrap_or_default();
        let changes = before.map(|before| in_words(&differences(&before, &after)));
        let summary = match changes.as_deref().unwrap_or_default() {
            [] => "-".to_owned(),
            [only] => only.clone(),
            [first, rest @ ..] => format!("{first}; and {} more", rest.len()),
        };

        let time = rfc3339::format_seconds(revision.time.cast_signed());
        let number = revision.number.to_string();
        rows.push(cells([number, time, revision.author.clone(), summary]));
        before = Some(after);
    }

    rows.push(cells(["REVISION", "APPLIED", "BY", "CHANGES"]));
    rows.reverse();
    table(&rows)
}

/// Reads the site of a datacenter. It is empty if no file was applied.
pub(super) async fn read(api: &Api, datacenter: &str) -> Result<Site, Failure> {
    let target = Target::of("/v1/site/file/", datacenter);
    let site = api.json_if("reading the site", target).await?;
    Ok(site.unwrap_or_default())
}
