//! Tells the author of a rule which calls get past it.

use callboard_common::responses::enforcement::Enforcement;
use callboard_proto::config_entry::EntryKind;
use callboard_proto::intention::ANY;

use crate::client::{Api, Target};
use crate::error::Failure;
use crate::output::print_note;

/// Reads what the instances of a service, or of all for `*`, do not enforce. Consul does not say.
pub(crate) async fn read(api: &Api, service: &str) -> Result<Vec<Enforcement>, Failure> {
    let named = Some(service).filter(|service| *service != ANY);
    let target = Target::new("/v1/enforcement").maybe("service", named);
    let rows = api.json_if("Error reading where rules are enforced", target);
    Ok(rows.await?.unwrap_or_default())
}

/// Warns of the calls that get past an entry that was just written. The write has succeeded, so a
/// failure here is only a note.
pub(crate) async fn warn(api: &Api, kind: &str, service: &str) {
    let kinds = [EntryKind::ServiceIntentions, EntryKind::ServiceDefaults];
    if !kinds.iter().any(|known| known.as_str() == kind) {
        return;
    }

    match read(api, service).await {
        Ok(rows) => {
            for Enforcement { service, gaps, .. } in rows {
                for gap in gaps {
                    print_note(format!("warning: {service}: {}; {}", gap.text, gap.remedy));
                }
            }
        }
        Err(failure) => print_note(format!(
            "note: whether the rule is enforced is not known: {}",
            failure.line()
        )),
    }
}
