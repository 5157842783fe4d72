//! Judges settings that are accepted, but do not do what their author has meant: protocols and
//! modes in config entries.

use callboard_common::entry_choices::{KINDS, unknown_choices};
use callboard_common::target::Target;
use callboard_proto::config_entry::ConfigEntry;

use super::problem::{Kind, Severity};
use super::read_result::{ReadResult, Source};
use super::report::Report;

const WARNING: (Severity, Kind) = (Severity::Warning, Kind::Setting);

/// Reads the config entries that name protocols, one list for each kind.
pub(super) async fn read<S: Source>(
    api: &S,
) -> Result<Vec<ReadResult<Vec<ConfigEntry>>>, S::Error> {
    let lists = KINDS.map(|kind| api.look(Target::of("/v1/config/", kind.as_str())));
    futures_util::future::try_join_all(lists).await
}

pub(super) fn judge(report: &mut Report, entries: &[ReadResult<Vec<ConfigEntry>>]) {
    for list in entries {
        match list {
            ReadResult::Seen { value, .. } => value.iter().for_each(|it| judge_entry(report, it)),
            // The report says already that the token may not read all services.
            ReadResult::Denied(_) => {}
            ReadResult::Failed(reason) => {
                report.unreadable(Severity::Warning, "config entries", reason);
            }
        }
    }
}

fn judge_entry(report: &mut Report, entry: &ConfigEntry) {
    let kind = entry.kind();
    let name = entry.name();
    for text in unknown_choices(entry) {
        let remedy = format!("correct it: callboard config read -kind {kind} -name {name}");
        let problem = report.add(WARNING, format!("{kind}/{name}"), text, remedy);
        if matches!(entry, ConfigEntry::Defaults(_)) {
            problem.of_service(name);
        }
    }
}
