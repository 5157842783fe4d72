//! An attempt that has ended badly, while it is open whether its call goes on.

use std::sync::Arc;

use super::{CallLog, EndedCall};

/// Logs the attempt when it is dropped: as the end of its call, unless it was [`Self::retried`].
#[derive(Debug)]
pub(crate) struct DeferredCall {
    log: Arc<CallLog>,
    call: Box<EndedCall>,
}

impl DeferredCall {
    pub(crate) fn new(log: &Arc<CallLog>, call: EndedCall) -> Self {
        Self {
            log: Arc::clone(log),
            call: Box::new(call),
        }
    }

    /// Logs it as an attempt that another one follows.
    pub(crate) fn retried(mut self) {
        self.call.record.is_retried = true;
    }
}

impl Drop for DeferredCall {
    fn drop(&mut self) {
        self.log.add(*self.call);
    }
}
