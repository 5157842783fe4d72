//! Reloads certificates when their files change.
//!
//! Files are compared by content, so it does not matter how they are replaced (rename, write in
//! place, changed link). A certificate and a key that do not match, as happens between two writes,
//! are reported once and read again; the old pair stays in use.

use std::sync::Arc;
use std::time::Duration;

use callboard_common::tls::Certificate;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::context::{Reloaded, Tls};

/// How often the files are checked.
const INTERVAL: Duration = Duration::from_secs(10);

/// Checks the files until `stop` is cancelled.
pub async fn watch(all: Vec<Arc<Tls>>, stop: CancellationToken) {
    let mut last_problem: Vec<Option<String>> = vec![None; all.len()];
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(INTERVAL) => {}
        }
        for (tls, last_problem) in all.iter().zip(&mut last_problem) {
            let looked = tls.clone();
            let Ok(result) = tokio::task::spawn_blocking(move || looked.reload()).await else {
                continue;
            };
            note(tls, result.map_err(|error| describe(&error)), last_problem);
        }
    }
}

/// Of the certificates of a node and the CAs that have signed them, the one that expires first.
#[must_use]
pub fn first_to_expire(all: &[Arc<Tls>]) -> Option<Certificate> {
    all.iter()
        .filter_map(|tls| first_in_chain(tls))
        .min_by_key(|certificate| certificate.not_after)
}

/// The certificate of `tls`, or that of its CA if that expires earlier.
fn first_in_chain(tls: &Tls) -> Option<Certificate> {
    let own = Certificate::from_der(&tls.own_certificate()?)?;
    let (roots, _) = tls.credentials();
    let issuers = roots
        .iter()
        .filter_map(|root| Certificate::from_der(root))
        .filter(|it| it.subject == own.origin.0);

    // A renewed CA may be listed beside its former certificate, and one valid issuer is enough.
    let issuer = issuers.max_by_key(|ca| ca.not_after);
    let earlier = issuer.filter(|ca| ca.not_after < own.not_after);
    Some(earlier.unwrap_or(own))
}

/// Reloads all certificates now.
///
/// # Errors
/// Names every invalid file; the old certificates stay in use.
pub fn reload_all(all: &[Arc<Tls>]) -> Result<(), String> {
    let mut problems = Vec::new();
    for tls in all {
        let mut last_problem = None;
        note(
            tls,
            tls.reload().map_err(|error| describe(&error)),
            &mut last_problem,
        );
        problems.extend(last_problem);
    }
    if problems.is_empty() {
        Ok(())
    } else {
        Err(problems.join("; "))
    }
}

fn note(tls: &Tls, result: Result<Reloaded, String>, last_problem: &mut Option<String>) {
    let purpose = tls.purpose().as_str();
    match result {
        Ok(Reloaded::Unchanged) => {
            debug!(purpose, "certificates unchanged");
            *last_problem = None;
        }
        Ok(Reloaded::Exchanged) => {
            info!(purpose, "certificates reloaded");
            *last_problem = None;
        }
        Err(problem) => {
            if last_problem.as_ref() != Some(&problem) {
                warn!(
                    purpose,
                    error = problem,
                    "new certificates are invalid; keeping the old ones"
                );
            }
            *last_problem = Some(problem);
        }
    }
}

/// An error with its causes in one line.
pub(crate) fn describe(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}
