//! What a proxy adds to a call. A short call pays only for the parts that it uses.

use http::{Extensions, HeaderMap, HeaderName, HeaderValue, Request};

use super::header_scan::has_header;

/// The additions to one call.
#[derive(Clone, Copy)]
pub struct Relay<'a> {
    /// Whether a short response may stay encoded. The caller then takes it with `ResponseBody::take_message`, or calls
    /// `ResponseBody::decode`.
    pub keeps_encoded: bool,
    /// A header for a request that lacks it. The value must be visible ASCII.
    pub header: Option<(&'a HeaderName, &'a [u8])>,
    /// Makes the extensions that hyper reads.
    pub extensions: Option<&'a (dyn Fn() -> Extensions + Sync)>,
}

impl Relay<'_> {
    /// The call of an application.
    pub(crate) const NONE: Relay<'static> = Relay { keeps_encoded: false, header: None, extensions: None };

    /// The header to add to these.
    pub(super) fn missing(&self, headers: &HeaderMap) -> Option<(&HeaderName, &[u8])> {
        self.header.filter(|(name, _)| !has_header(headers, name))
    }

    /// Completes a request for hyper.
    pub(crate) fn complete<B>(&self, request: &mut Request<B>) {
        if let Some((name, value)) = self.missing(request.headers()) {
            request.headers_mut().insert(name, HeaderValue::from_bytes(value).expect("the value is visible ASCII"));
        }
        if let Some(extensions) = self.extensions {
            let own = std::mem::replace(request.extensions_mut(), extensions());
            request.extensions_mut().extend(own);
        }
    }
}

impl std::fmt::Debug for Relay<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Relay").field("keeps_encoded", &self.keeps_encoded).finish_non_exhaustive()
    }
}
