//! Applies and reads the settings of automatic server management.

use callboard_proto::Index;

use crate::command::{AutopilotCommand, Outcome};
use crate::state::{Change, Registry};
use crate::table::AutopilotRow;
use crate::topic::Topic;

impl Registry {
    /// The settings of automatic server management; none until a server has led for the first time.
    #[must_use]
    pub fn autopilot(&self) -> Option<&AutopilotRow> {
        self.autopilot.as_ref()
    }

    pub(crate) fn apply_autopilot(
        &mut self,
        command: AutopilotCommand,
        change: &mut Change<'_>,
    ) -> Outcome {
        let known = self.autopilot.as_ref();
        let settings = match command {
            AutopilotCommand::Begin(_) if known.is_some() => return Outcome::ConditionMet(false),
            AutopilotCommand::Set { cas: Some(cas), .. }
                if known.map_or(Index::ZERO, |row| row.modified) != cas =>
            {
                return Outcome::ConditionMet(false);
            }
            AutopilotCommand::Begin(settings) | AutopilotCommand::Set { settings, .. } => settings,
        };

        if known.is_none_or(|row| row.settings != settings) {
            let at = change.touch(Topic::Autopilot);
            let created = known.map_or(at, |row| row.created);
            self.autopilot = Some(AutopilotRow {
                settings,
                created,
                modified: at,
            });
        }
        Outcome::ConditionMet(true)
    }

    /// The row's indexes are not in the future.
    pub(crate) fn verify_autopilot(&self) -> Result<(), String> {
        let fits = |row: &AutopilotRow| row.created <= row.modified && row.modified <= self.index;
        if self.autopilot.as_ref().is_none_or(fits) {
            Ok(())
        } else {
            Err("autopilot is past the index".to_owned())
        }
    }
}
