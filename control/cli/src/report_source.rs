//! Reads for reports, over the network.

use std::time::Duration;

use bytes::Bytes;
pub(crate) use callboard_diagnosis::problems::{ReadResult, Source};
use http::{Method, Response};

use crate::client::{Api, Target};
use crate::error::{Failure, Kind};

/// The time limit of one read. A node without a leader takes a few seconds to say so.
const TIMEOUT: Duration = Duration::from_secs(10);

impl Source for Api {
    type Error = Failure;

    async fn fetch(&self, target: Target) -> Result<Result<Response<Bytes>, String>, Failure> {
        let answer = self
            .client
            .raw()
            .request_within(
                Method::GET,
                &self.full(target, false),
                Bytes::new(),
                TIMEOUT,
            )
            .await;
        match answer.map_err(Failure::from) {
            Ok(answer) => {
                let mut response = Response::new(answer.body);
                *response.status_mut() = answer.status;
                *response.headers_mut() = answer.headers;
                Ok(Ok(response))
            }
            Err(failure) if matches!(failure.kind, Kind::Unreachable) => Err(failure),
            Err(failure) => Ok(Err(failure.text)),
        }
    }
}
