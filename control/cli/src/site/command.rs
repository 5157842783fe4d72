//! The subcommands of `site`.

use clap::Subcommand;

use super::apply::Apply;
use super::host::Sync;
use super::joining::{Invite, Join};
use super::schema;
use super::show::Show;
use super::stored::Import;
use crate::error::CommandResult;

#[derive(Debug, Subcommand)]
pub(crate) enum Site {
    /// Show what a file changes, and make it the description of the site
    ///
    /// The upstreams and routes in the file get their intentions. No host changes until `site sync`
    /// runs there. A file that would undo a change that its author has not seen is refused.
    Apply(Box<Apply>),
    /// Make the services of this host match the description; needs root
    ///
    /// Starts new services, restarts changed ones, removes those that were taken out, and waits
    /// until they pass their checks.
    Sync(Sync),
    /// Print the applied file, an earlier one, or the list of revisions
    Show(Box<Show>),
    /// Print the command with which a host of the site joins the cluster
    ///
    /// It works once, within an hour, and replaces an earlier invitation of that host.
    Invite(Box<Invite>),
    /// Set up a client agent on this host, and start its services; needs root
    Join(Join),
    /// Print the file for the hosts and services in a directory of `init`
    Import(Import),
    /// Print the JSON schema of the file, for editors
    Schema,
}

pub(crate) async fn run(command: Site) -> CommandResult {
    match command {
        Site::Apply(apply) => apply.run().await,
        Site::Sync(sync) => sync.run().await,
        Site::Show(show) => show.run().await,
        Site::Invite(invite) => invite.run().await,
        Site::Join(join) => join.run().await,
        Site::Import(import) => import.run(),
        Site::Schema => schema::print(),
    }
}
