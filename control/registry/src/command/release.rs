//! Which release first reads a command.
//!
//! Members state the number of the newest commands that they read, and no command is written that
//! another member does not know. In case one gets it nevertheless, for example a server that joins
//! later, a log entry with a command that release 0.3.0 does not know begins with a mark and the
//! name of the release that added the command: the member stops there. The mark belongs to the log;
//! the numbers and names are here, beside the commands.

use super::restore::{RESTORE_RELEASED_MAX, RestoreCommand};
use super::{AclCommand, Command};

/// The number of [`AclCommand::WithSecrets`].
pub const SECRET_COMMANDS: u32 = 1;
/// The number of [`Command::Decide`].
pub const DECISION_COMMANDS: u32 = 2;
/// The number of [`Command::KeepAddresses`], and of a restore of more than 1 GiB.
pub const ADDRESS_COMMANDS: u32 = 3;
/// The number of [`Command::Replicate`].
pub const REPLICATION_COMMANDS: u32 = 4;
/// The number of [`RestoreCommand::FinishAbove`] and [`Command::Federate`].
pub const RISING_INDEX_COMMANDS: u32 = 5;
/// The number of [`Command::Release`], and of a [`Command::Replicate`] with a release.
pub const RELEASE_COMMANDS: u32 = 6;
/// The number of [`Command::Bridge`].
pub const BRIDGE_COMMANDS: u32 = 7;
/// The number of [`Command::Acme`].
pub const ACME_COMMANDS: u32 = 8;
/// The number of the newest commands that this release reads.
pub const NEWEST_COMMANDS: u32 = ACME_COMMANDS;
/// The releases that added the commands, in the order of their numbers. Each number needs a name of
/// its own: a member skips an entry that it cannot read if it knows the name. A new name is the
/// version of the workspace, raised in the same change. Stored logs fix the first four names,
/// although release 0.3.1 reads all of them.
const RELEASES: [&[u8]; NEWEST_COMMANDS as usize] = [
    b"\x050.4.0",
    b"\x050.5.0",
    b"\x050.3.1",
    b"\x090.3.1+wan",
    b"\x050.6.0",
    b"\x0e0.6.0+releases",
    b"\x0c0.6.0+bridge",
    b"\x050.8.0",
];

/// The first bytes of an entry: its format, after the mark and the release's name if not every
/// release can read it.
#[must_use]
pub fn entry_beginning(batch: &[Command], mark: &[u8], format: u8) -> Vec<u8> {
    match batch.iter().filter_map(number).max() {
        Some(number) => [mark, RELEASES[number as usize - 1], &[format]].concat(),
        None => vec![format],
    }
}

/// An entry from its format on, if its mark names a release whose commands this one reads;
/// otherwise the whole entry.
#[must_use]
pub fn known_entry<'e>(entry: &'e [u8], mark: &[u8]) -> &'e [u8] {
    let known = |rest: &'e [u8]| {
        RELEASES
            .iter()
            .find_map(|release| rest.strip_prefix(*release))
    };
    entry.strip_prefix(mark).and_then(known).unwrap_or(entry)
}

/// The number of the group of commands with which this command was added to the log format. A
/// member can read the command only if it knows that group. `None` if every version of Callboard
/// reads it.
fn number(command: &Command) -> Option<u32> {
    match command.plain() {
        Command::Acl(AclCommand::WithSecrets { .. }) => Some(SECRET_COMMANDS),
        Command::Decide(_) => Some(DECISION_COMMANDS),
        Command::KeepAddresses(_) => Some(ADDRESS_COMMANDS),
        Command::Acme(_) => Some(ACME_COMMANDS),
        Command::Bridge(_) => Some(BRIDGE_COMMANDS),
        Command::Release(_) => Some(RELEASE_COMMANDS),
        Command::Replicate(write) if write.has_release() => Some(RELEASE_COMMANDS),
        Command::Replicate(_) => Some(REPLICATION_COMMANDS),
        Command::Federate(_)
        | Command::Restore(
            RestoreCommand::FinishAbove { .. } | RestoreCommand::FinishReviving { .. },
        ) => Some(RISING_INDEX_COMMANDS),
        // Every version of Callboard knows this command, but earlier ones refuse a large state.
        // Large states came with the same group as `KeepAddresses`.
        Command::Restore(RestoreCommand::Begin { size, .. }) => {
            (*size > RESTORE_RELEASED_MAX).then_some(ADDRESS_COMMANDS)
        }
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
    use callboard_proto::{InstanceId, NodeName};

    use super::super::{DecisionCommand, DecisionVerb, MeshWrite};
    use super::*;
    use crate::tests::acl_rows::{hash, seed};

    #[test]
    fn an_entry_names_the_release_of_its_newest_command() {
        let mark = b"mark\0".as_slice();
        let format = 3;
        let plain = || seed(Some("s"));
        let readable = || Command::Acl(plain().with_secrets(&[(hash("s"), "s")]));
        assert_eq!(
            entry_beginning(&[Command::Acl(plain())], mark, format),
            [format]
        );
        let beginning = entry_beginning(&[Command::Acl(plain()), readable()], mark, format);
        assert_eq!(beginning, b"mark\0\x050.4.0\x03");
        assert_eq!(known_entry(&beginning, mark), [format]);
        let node = NodeName::none();
        let instance = InstanceId::none();
        let verb = DecisionVerb::EndMaintenance;
        let decision = Command::Decide(DecisionCommand {
            node,
            instance,
            verb,
        });
        let beginning = entry_beginning(&[decision, readable()], mark, format);
        assert_eq!(beginning, b"mark\0\x050.5.0\x03");
        assert_eq!(known_entry(&beginning, mark), [format]);
        let beginning = entry_beginning(
            &[Command::KeepAddresses(MeshWrite::Txn(Vec::new()))],
            mark,
            format,
        );
        assert_eq!(beginning, b"mark\0\x050.3.1\x03");
        assert_eq!(known_entry(&beginning, mark), [format]);
        let later = b"mark\0\x059.1.0\x03";
        assert_eq!(known_entry(later, mark), later);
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
        for release in RELEASES {
            let name = str::from_utf8(&release[1..]).unwrap();
            assert!(
                numbers(name) <= numbers(env!("CARGO_PKG_VERSION")),
                "raise the version to {name}"
            );
        }
    }
}
