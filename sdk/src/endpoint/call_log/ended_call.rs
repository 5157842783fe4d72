//! One call as the log keeps it: a value of fixed size, without texts.

use callboard_proto::api::traffic::CallRoute;
use http::header::LOCATION;
use http::{HeaderMap, StatusCode, Uri};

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
    /// The time that the call had spent before this attempt, if it is not the first.
    pub(crate) earlier_us: u32,
    /// Whether the request told its server that the caller reports it.
    pub(crate) is_marked: bool,
    /// Whether the call was logged before, as a stream that began well.
    pub(crate) is_logged: bool,
    /// Whether it asks the new version of a release for an asset of a page of the old one.
    pub(crate) is_old_asset: bool,
    /// Whether another attempt has followed, so that its caller has not seen this outcome.
    pub(crate) is_retried: bool,
    /// Whether the response is a redirect that does not say that the page has moved.
    pub(crate) is_redirected: bool,
}

impl CallRecord {
    /// How long the caller has waited, with all attempts.
    pub(super) fn waited_us(&self) -> u32 {
        self.earlier_us.saturating_add(self.took_us)
    }

    /// Notes the head of the response.
    #[inline]
    pub(crate) fn respond(&mut self, status: StatusCode, headers: &HeaderMap) {
        self.status = Some(status.as_u16());
        self.is_redirected = match status.as_u16() {
            302 | 303 | 307 => true,
            301 | 308 => self.leads_to_itself(headers),
            _ => false,
        };
    }

    /// The scheme and the host do not count. A loop behind a proxy typically differs only in them,
    /// and after a harmless redirect of that kind the route still has its good calls.
    #[cold]
    fn leads_to_itself(&self, headers: &HeaderMap) -> bool {
        let location = headers.get(LOCATION).map(|it| Uri::try_from(it.as_bytes()));
        location.is_some_and(|it| it.is_ok_and(|target| self.route.has_path(target.path())))
    }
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
