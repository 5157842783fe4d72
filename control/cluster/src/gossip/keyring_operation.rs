//! Listing and changing the gossip keys of all members.

use std::collections::BTreeMap;

use super::handle::Gossip;
use super::keyring::{KeyError, Keyring};
use super::member_list::Member;
use super::push_pull::{KeyOperation, Request, Response};

/// The keyrings of all members after an operation.
#[derive(Debug, Default)]
pub struct KeyReport {
    /// The members that failed, with the reason.
    pub failures: BTreeMap<String, String>,
    /// Each key, with the number of members that have it.
    pub keys: BTreeMap<String, usize>,
    /// Each key, with the number of members that encrypt with it.
    pub primary: BTreeMap<String, usize>,
    /// The number of members that were asked.
    pub members: usize,
    /// The report for the servers alone, which Consul's clients know as the WAN pool. `None` if
    /// only this node was asked.
    pub servers: Option<Box<KeyReport>>,
}

impl Gossip {
    /// Applies an operation to the gossip keyring of this node, then, unless `local_only`, to those
    /// of all members that are up. Returns a report of their results.
    pub async fn keys(&self, operation: KeyOperation, key: &str, local_only: bool) -> KeyReport {
        let mut report = KeyReport::default();
        let local_result = apply(&self.keyring, operation, key);
        if local_only {
            report.add(&self.name, local_result);
            return report;
        }

        // Servers count twice: in the report, and in the one for the servers alone.
        let members = self.members();
        let mut servers = KeyReport::default();
        let is_own = |member: &&Member| member.info.name.eq_ignore_ascii_case(&self.name);
        if members
            .iter()
            .find(is_own)
            .is_some_and(|member| member.info.is_server())
        {
            servers.add(&self.name, local_result.clone());
        }
        report.add(&self.name, local_result);

        let others = members
            .iter()
            .filter(|member| member.is_up() && !is_own(member));
        let requests = others.map(|member| async move {
            if !self.keyring.is_encrypting() {
                // The request would carry its key in clear text.
                return (member, Err(KeyError::Empty.to_string()));
            }
            let request = Request::Keys {
                operation,
                key: key.to_owned(),
            };
            let result = match self.ask(member.info.gossip, &request).await {
                Ok(Response::Keys(keys)) => Ok(keys),
                Ok(Response::Refused(reason)) => Err(reason),
                Ok(Response::State(_) | Response::Received) => {
                    Err("unexpected type of response".to_owned())
                }
                Err(error) => Err(error.to_string()),
            };
            (member, result)
        });

        for (member, result) in futures_util::future::join_all(requests).await {
            if member.info.is_server() {
                servers.add(&member.info.name, result.clone());
            }
            report.add(&member.info.name, result);
        }
        report.servers = Some(Box::new(servers));
        report
    }
}

impl KeyReport {
    /// Adds the result of one member: its keys, the primary one first.
    fn add(&mut self, member: &str, result: Result<Vec<String>, String>) {
        self.members += 1;
        match result {
            Err(reason) => {
                self.failures.insert(member.to_owned(), reason);
            }
            Ok(keys) => {
                if let Some(primary) = keys.first() {
                    *self.primary.entry(primary.clone()).or_default() += 1;
                }
                for key in keys {
                    *self.keys.entry(key).or_default() += 1;
                }
            }
        }
    }
}

/// Applies an operation to the keyring of this node and returns its keys, the primary one first.
pub(super) fn apply(
    keyring: &Keyring,
    operation: KeyOperation,
    key: &str,
) -> Result<Vec<String>, String> {
    let result = match operation {
        KeyOperation::List if keyring.is_encrypting() => Ok(()),
        KeyOperation::List => Err(KeyError::Empty),
        KeyOperation::Install => keyring.install(key),
        KeyOperation::Use => keyring.use_key(key),
        KeyOperation::Remove => keyring.remove(key),
    };
    result
        .map(|()| keyring.list())
        .map_err(|error| error.to_string())
}
