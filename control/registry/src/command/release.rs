//! Which release first reads a command.
//!
//! Members state the number of the newest commands that they read, and the leader writes no command
//! that a member with the log does not know. In case one gets it nevertheless, for example a server
//! that was away, the log entry begins with a mark and the name of the release that it needs: the
//! member stops there. The mark belongs to the log; the numbers and names are here, beside the
//! commands.

use super::restore::RestoreCommand;
use super::{AclCommand, AcmeCommand, Command};
use crate::stored::{FIRST_WITH_SITE, OLDEST_PEER, entry_marks};

/// The number of the commands that [`OLDEST_PEER`] reads.
pub const OLDEST_COMMANDS: u32 = 8;
/// The number of the newest commands that this release reads.
pub const NEWEST_COMMANDS: u32 = OLDEST_COMMANDS + RELEASES.len() as u32 - 1;
/// The releases that added commands, one for each number from [`OLDEST_COMMANDS`] on. Each number
/// needs a name of its own: a member skips an entry that it cannot read if it knows the name. A new
/// name is the version of the workspace, raised in the same change.
const RELEASES: [&str; 2] = [OLDEST_PEER, FIRST_WITH_SITE];

/// The number of the commands that a member must read to apply a batch. `None` if every release
/// reads them.
#[must_use]
pub fn commands_needed(batch: &[Command]) -> Option<u32> {
    batch.iter().filter_map(number).max()
}

/// The first bytes of an entry: its format, after the mark and the release's name if not every
/// release can read it.
#[must_use]
pub fn entry_beginning(batch: &[Command], mark: &[u8], format: u8) -> Vec<u8> {
    match commands_needed(batch) {
        Some(number) => {
            let release = RELEASES[(number - OLDEST_COMMANDS) as usize];
            [mark, &[release.len() as u8], release.as_bytes(), &[format]].concat()
        }
        None => vec![format],
    }
}

/// An entry from its format on, if its mark names a release whose commands this one reads;
/// otherwise the whole entry.
#[must_use]
pub fn known_entry<'e>(entry: &'e [u8], mark: &[u8]) -> &'e [u8] {
    after_known_name(entry, mark).unwrap_or(entry)
}

fn after_known_name<'e>(entry: &'e [u8], mark: &[u8]) -> Option<&'e [u8]> {
    let (length, rest) = entry.strip_prefix(mark)?.split_first()?;
    let (name, content) = rest.split_at_checked(usize::from(*length))?;
    let mut known = RELEASES.iter().chain(&entry_marks::NAMES);
    known.any(|it| it.as_bytes() == name).then_some(content)
}

fn number(command: &Command) -> Option<u32> {
    match command.plain() {
        // The state is a checkpoint, which may have the newest format.
        Command::Restore(RestoreCommand::Begin { .. }) => Some(NEWEST_COMMANDS),
        Command::Restore(RestoreCommand::FinishKeeping { .. })
        | Command::Acme(AcmeCommand::Put { .. })
        | Command::If(_)
        | Command::Site(_) => Some(9),
        Command::Acl(AclCommand::WithSecrets { .. })
        | Command::Decide(_)
        | Command::KeepAddresses(_)
        | Command::Acme(AcmeCommand::Set { .. } | AcmeCommand::Delete { .. })
        | Command::Bridge(_)
        | Command::Release(_)
        | Command::Replicate(_)
        | Command::Federate(_)
        | Command::Restore(
            RestoreCommand::FinishAbove { .. } | RestoreCommand::FinishReviving { .. },
        ) => Some(OLDEST_COMMANDS),
        // No wildcard: a new command must get a number, or be listed here on purpose.
        Command::Register(..)
        | Command::DeregisterNode { .. }
        | Command::DeregisterInstance { .. }
        | Command::DeregisterCheck { .. }
        | Command::UpdateCheck { .. }
        | Command::KvSet { .. }
        | Command::KvDelete { .. }
        | Command::KvDeletePrefix { .. }
        | Command::ConfigSet { .. }
        | Command::ConfigDelete { .. }
        | Command::Connect(..)
        | Command::SessionCreate(..)
        | Command::SessionDestroy { .. }
        | Command::Acl(..)
        | Command::Txn(..)
        | Command::Query(..)
        | Command::Restore(..)
        | Command::Autopilot(..)
        | Command::SetCoordinates(..)
        | Command::Noted(..) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::acl_rows::{hash, seed};

    const MARK: &[u8] = b"mark\0";
    const FORMAT: u8 = 3;

    fn marked(name: &str) -> Vec<u8> {
        [MARK, &[name.len() as u8], name.as_bytes(), &[FORMAT]].concat()
    }

    #[test]
    fn an_entry_names_the_release_of_its_newest_command() {
        let plain = || Command::Acl(seed(Some("s")));
        assert_eq!(entry_beginning(&[plain()], MARK, FORMAT), [FORMAT]);

        let readable = Command::Acl(seed(Some("s")).with_secrets(&[(hash("s"), "s")]));
        assert_eq!(
            entry_beginning(&[plain(), readable], MARK, FORMAT),
            marked(OLDEST_PEER)
        );
    }

    #[test]
    fn only_the_entries_of_later_releases_are_unknown() {
        for name in RELEASES.iter().chain(&entry_marks::NAMES) {
            assert_eq!(known_entry(&marked(name), MARK), [FORMAT], "{name}");
        }
        let later = marked("9.1.0");
        assert_eq!(known_entry(&later, MARK), later);
    }

    /// An older node tells its operator to install the named release or a later one.
    #[test]
    fn no_entry_names_a_release_after_this_one() {
        let numbers = |version: &str| -> Vec<u32> {
            version
                .split(['.', '+', '-'])
                .take(3)
                .map(|n| n.parse().unwrap())
                .collect()
        };
        for name in RELEASES {
            assert!(
                numbers(name) <= numbers(env!("CARGO_PKG_VERSION")),
                "raise the version to {name}"
            );
        }
    }
}
