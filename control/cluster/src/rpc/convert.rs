//! Conversions between messages and the types of the consensus engine and of this node.

use callboard_consensus::{Barrier, Peer};

use super::wire::{InitialVoter, ReadGuarantee, RequestError};
use crate::error::Error;

impl From<&callboard_consensus::Error> for RequestError {
    fn from(error: &callboard_consensus::Error) -> RequestError {
        use callboard_consensus::Error;
        match error {
            Error::NotLeader { .. } | Error::NoQuorum | Error::Busy { .. } => {
                RequestError::Retry(error.to_string())
            }
            Error::OutcomeUnknown { .. } | Error::Fatal { .. } => {
                RequestError::OutcomeUnknown(error.to_string())
            }
            _ => RequestError::Failed(error.to_string()),
        }
    }
}

impl From<Error> for RequestError {
    fn from(error: Error) -> RequestError {
        match error {
            Error::NoLeader | Error::Diverged | Error::Displaced(_) => {
                RequestError::Retry(error.to_string())
            }
            Error::Denied(reason) => RequestError::Denied(reason.to_string()),
            Error::NeedsUpgrade(_) => RequestError::Failed(error.to_string()),
            Error::Refused(refusal) => RequestError::Refused(refusal),
            Error::Propose(_) | Error::Forwarded(_) | Error::Behind | Error::Stopping => {
                RequestError::OutcomeUnknown(error.to_string())
            }
        }
    }
}

impl From<ReadGuarantee> for Barrier {
    fn from(guarantee: ReadGuarantee) -> Barrier {
        match guarantee {
            ReadGuarantee::Lease => Barrier::Lease,
            ReadGuarantee::Quorum => Barrier::Quorum,
        }
    }
}

impl From<&InitialVoter> for Peer {
    fn from(voter: &InitialVoter) -> Peer {
        Peer {
            id: voter.id,
            address: voter.address.clone(),
        }
    }
}
