//! Joins the command line to `callboard_migrate`: its clients, and its errors.

use callboard_cli::{Api, Failure, Kind};
use callboard_migrate::{Error, Remote};

/// The cluster of an API, for copying.
pub(super) fn remote(api: Api) -> Remote {
    let (client, datacenter, stale) = api.into_parts();
    Remote::new(client, datacenter, stale)
}

pub(super) fn failure(error: Error) -> Failure {
    let text = error.to_string();
    match error {
        Error::Request(error) => error.into(),
        Error::Settings(_) => Failure::usage(text),
        Error::Denied(_) => Failure::new(Kind::Denied, text),
        Error::Conflict(_) => Failure::new(Kind::Conflict, text),
        Error::NoBridge => Failure::new(Kind::NotFound, text)
            .hint("start `callboard bridge consul`, or read its output"),
        Error::Ended(_) => Failure::new(Kind::NotFound, text),
        Error::Silent => Failure::new(Kind::TimedOut, text),
        Error::Failed(_) => Failure::new(Kind::Failed, text),
    }
}
