//! The rows of an edge as one value, which is all that 0.8.0 knows.
//!
//! Its edges read and replace that value, and its servers store it. A checkpoint has this form too,
//! so that those servers can read it. They skip the fields that they do not know.

use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::api::acme::{AcmeState, Claim, StoredAcme};
use serde::{Deserialize, Serialize};

use super::acme::AcmeRows;
use crate::command::Hidden;

/// All rows of the edges with one name.
#[derive(Serialize, Deserialize)]
pub(crate) struct OneValue {
    /// An `AcmeState` as JSON. A row without an index has that of the value.
    pub(crate) body: Hidden,
    pub(crate) modified: Index,
}

impl OneValue {
    /// A value that no row has changed since it was set gets the same bytes again. Servers of 0.8.0
    /// compare those to decide whether a write moves the index.
    pub(crate) fn of(rows: &AcmeRows) -> OneValue {
        let mut state = AcmeState::clone(&rows.state);
        replace_index(&mut state, rows.modified, Index::ZERO);
        OneValue {
            body: Hidden::new(&serde_json::json!(state).to_string()),
            modified: rows.modified,
        }
    }

    pub(crate) fn rows(&self) -> Result<AcmeRows, String> {
        let mut state = serde_json::from_str(self.body.reveal())
            .map_err(|_quotes_keys| "the ACME state of an edge is unreadable".to_owned())?;
        replace_index(&mut state, Index::ZERO, self.modified);
        Ok(AcmeRows {
            state: Arc::new(state),
            modified: self.modified,
        })
    }
}

fn replace_index(state: &mut AcmeState, from: Index, to: Index) {
    for of_ca in state.values_mut() {
        // An account that was never written keeps the index zero.
        if of_ca.account.present.is_some() && of_ca.account.modify_index == from {
            of_ca.account.modify_index = to;
        }
        for host in of_ca
            .hosts
            .values_mut()
            .filter(|it| it.modify_index == from)
        {
            Arc::make_mut(host).modify_index = to;
        }
    }
}

impl AcmeRows {
    /// Returns the rows as edges read them.
    ///
    /// An edge of 0.8.0 sees only the claim on all rows. While a host is claimed, it finds one there
    /// without a holder, so that it does not order the same certificate.
    #[must_use]
    pub fn for_edges(&self) -> StoredAcme {
        let mut state = AcmeState::clone(&self.state);
        for of_ca in state.values_mut() {
            let claims = of_ca.hosts.values().filter_map(|it| it.claim.as_ref());
            let until = claims.map(|it| it.until).max();
            if let Some(until) = until.filter(|_| until > of_ca.claim.as_ref().map(|it| it.until)) {
                let holder = String::new();
                of_ca.claim = Some(Claim { holder, until });
            }
        }
        StoredAcme {
            state,
            modify_index: self.modified,
        }
    }
}

#[cfg(test)]
mod tests {
    use callboard_proto::api::acme::{HostState, Row};

    use super::*;

    fn value() -> OneValue {
        let host = serde_json::json!({
            "Certificate": {"Chain": "c", "Key": "k", "NotAfter": 9, "RenewAt": 6, "AskAt": 1,
                "IsAdvised": true},
            "Order": {"Url": "u", "Key": "k"},
            "Failure": {"Cause": "dns", "Detail": "d"},
            "Refusals": 1, "Outages": 0, "RetryAt": 3,
        });
        let account = serde_json::json!({"Url": "u", "Email": "e", "Key": "k", "Thumbprint": "t"});
        let state =
            serde_json::json!({"ca": {"Account": account, "Claim": null, "Hosts": {"a": host}}});
        OneValue {
            body: Hidden::new(&state.to_string()),
            modified: Index(7),
        }
    }

    #[test]
    fn a_value_becomes_rows_and_the_same_bytes_again() {
        let rows = value().rows().unwrap();
        assert_eq!(rows.state["ca"].hosts["a"].modify_index, Index(7));
        assert_eq!(OneValue::of(&rows).body.reveal(), value().body.reveal());
    }

    #[test]
    fn the_claim_on_a_host_shows_as_one_on_all_rows() {
        let mut rows = value().rows().unwrap();
        assert_eq!(rows.for_edges().state["ca"].claim, None);

        let holder = "new".to_owned();
        let host = HostState {
            claim: Some(Claim { holder, until: 20 }),
            ..HostState::default()
        };
        let of_ca = Arc::make_mut(&mut rows.state).get_mut("ca").unwrap();
        of_ca.put(Row::Host("b".to_owned(), Arc::new(host)), Index(8));
        let claim = rows.for_edges().state["ca"].claim.clone().unwrap();
        assert_eq!((claim.holder.as_str(), claim.until), ("", 20));
    }
}
