//! One call as the log keeps it: a value of fixed size, without texts.

use callboard_proto::api::traffic::CallRoute;

use crate::endpoint::clients::ClientId;
use crate::endpoint::failure::{Class, Failure};

/// What is known of a call apart from its outcome.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CallRecord {
    pub(crate) route: CallRoute,
    /// In bytes, because a `u128` would add padding to every guard. Zero without a trace.
    pub(crate) trace_id: [u8; 16],
    pub(crate) status: Option<u16>,
    /// The client for which a proxy makes the call.
    pub(crate) client: Option<ClientId>,
    /// The time to the response headers or to the failure.
    pub(crate) took_us: u32,
    /// Whether the request told its server that the caller reports it.
    pub(crate) is_marked: bool,
    /// Whether the call was logged before, as a stream that began well.
    pub(crate) is_logged: bool,
    /// Whether it asks the new version of a release for an asset of a page of the old one.
    pub(crate) is_old_asset: bool,
}

/// A call with its outcome.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EndedCall {
    pub(crate) record: CallRecord,
    /// The number of its endpoint's key; none if it found no endpoint.
    pub(crate) endpoint: Option<u32>,
    /// Why it was no plain success.
    pub(crate) failure: Option<Failure>,
    /// Whether that counts as a failure. A status such as 404 usually does not.
    pub(crate) is_failed: bool,
    pub(crate) ended_ms: u64,
}

impl EndedCall {
    /// Returns the cause, if the call counts as failed or unanswered.
    pub(super) fn cause(&self) -> Option<Failure> {
        self.failure.filter(|_| self.is_failed)
    }

    /// Returns whether a release holds the call against its endpoint. A refusal by Callboard has
    /// not reached the application.
    pub(super) fn is_bad(&self) -> bool {
        match self.failure.and_then(Failure::class) {
            None => false,
            Some(Class::Silent) => self.is_failed,
            Some(Class::NotFound) => !self.record.is_old_asset,
            Some(_) => true,
        }
    }
}
