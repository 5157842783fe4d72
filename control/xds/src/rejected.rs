//! The resources of one type that a client has rejected (a NACK).
//!
//! Clients apply the valid listeners and clusters of a rejected response. With other types, Envoy
//! stops at the first invalid resource, so those of a rejected response are sent again one by one.

use std::collections::{BTreeMap, BTreeSet};

use callboard_common::responses::xds::Rejection;
use callboard_node::telemetry::RejectionGuard;
use tracing::warn;

use crate::Xds;
use crate::client::Client;
use crate::view::Kind;

/// The maximum number of characters that are kept of each text from a client.
const TEXT_MAX: usize = 1000;
/// The name that stands for a response with all resources of its type.
const ALL: &str = "";

#[derive(Default)]
pub(crate) struct Rejected {
    /// The names in the last response.
    sent: Vec<String>,
    /// The names to send again, each in its own response.
    suspects: BTreeSet<String>,
    listed: BTreeMap<String, RejectionGuard>,
}

impl Rejected {
    pub(crate) fn is_empty(&self) -> bool {
        self.listed.is_empty()
    }

    /// Records a response with these changed resources.
    pub(crate) fn sent(&mut self, kind: Kind, names: &[String]) {
        self.sent = if kind.is_complete() {
            vec![ALL.to_owned()]
        } else {
            names.to_vec()
        };
    }

    /// Records that the client accepted the last response.
    pub(crate) fn ack(&mut self) {
        for name in std::mem::take(&mut self.sent) {
            self.suspects.remove(&name);
            self.listed.remove(&name);
        }
    }

    /// Records that the client rejected the last response, so that operators see which resource it
    /// rejects and why.
    pub(crate) fn nack(&mut self, xds: &Xds, client: &Client, kind: Kind, reason: &str) {
        let metrics = xds.telemetry.xds();
        metrics.count_refusal();
        warn!(
            client = client.id,
            kind = kind.url(),
            reason,
            "an xDS client refused resources"
        );

        // Of several resources, the invalid one is found by sending each again by itself.
        let [name] = match <[String; 1]>::try_from(std::mem::take(&mut self.sent)) {
            Ok(one) => one,
            Err(several) => return self.suspects.extend(several),
        };

        // These texts come from the client and are shown to operators, so they are shortened and
        // lose their control characters.
        let short = |text: &str| {
            text.trim()
                .chars()
                .take(TEXT_MAX)
                .collect::<String>()
                .replace(char::is_control, " ")
        };
        let rejection = Rejection {
            node: xds.identity.node_name.to_string(),
            client: short(&client.id),
            service: short(&client.service),
            resource: short(&format!("{kind:?} {name}")),
            reason: short(reason),
        };
        self.listed.insert(name, metrics.rejections.add(rejection));
    }

    /// Takes the next name to send again.
    pub(crate) fn next_suspect(&mut self) -> Option<String> {
        self.suspects.pop_first()
    }

    /// Forgets the resources that the client no longer asks for.
    pub(crate) fn retain(&mut self, names: &BTreeSet<String>) {
        self.suspects.retain(|name| names.contains(name));
        self.listed
            .retain(|name, _| name == ALL || names.contains(name));
    }
}
