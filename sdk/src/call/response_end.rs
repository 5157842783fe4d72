//! Puts the result of a response into spans and counters: at its head, or for gRPC when its status
//! has arrived in the trailers.

use std::sync::Arc;

use http::{HeaderMap, StatusCode};

use super::classify::{counted_grpc_status, counted_status};
use super::span::CallSpan;
use super::stats::CallStats;
use crate::balance::{EndListener, PickGuard};
use crate::endpoint::Failure;

/// Records a response in the span of its call or attempt. Only a call has `stats`.
#[inline]
pub(crate) fn record_response(
    span: &CallSpan,
    stats: Option<&Arc<CallStats>>,
    (status, headers): (StatusCode, &HeaderMap),
    picked: &mut PickGuard,
) {
    if stats.is_none() && span.0.is_disabled() {
        return;
    }

    span.answered(status, headers);
    match (counted_status(status, headers), stats) {
        (Some(counted), Some(stats)) => stats.responded(counted),
        (Some(_), None) => {}
        (None, _) => picked.listen(Box::new(GrpcEnd {
            span: span.clone(),
            stats: stats.cloned(),
            outcome: None,
        })),
    }
}

/// Keeps a span open until a gRPC call is over.
#[derive(Debug)]
struct GrpcEnd {
    span: CallSpan,
    stats: Option<Arc<CallStats>>,
    /// None if the caller has left before the status.
    outcome: Option<Result<(), Failure>>,
}

impl EndListener for GrpcEnd {
    fn ended(&mut self, failure: Option<Failure>) {
        self.outcome = Some(failure.map_or(Ok(()), Err));
    }
}

impl Drop for GrpcEnd {
    fn drop(&mut self) {
        if let Some(outcome) = self.outcome {
            self.span.grpc_ended(outcome);
        }
        if let Some(stats) = &self.stats {
            stats.responded(counted_grpc_status(self.outcome.unwrap_or(Ok(()))));
        }
    }
}
