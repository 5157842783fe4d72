//! The servers of a datacenter tell each other which copies are in use, so that each of them has
//! all.

use std::time::{Duration, SystemTime};

use callboard_cluster::AgentResponse;
use callboard_cluster::links::{LinkHandler, whole_body};
use callboard_proto::ServiceName;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;

use super::handle::{Copies, Entry};

const PATH: &str = "/link/wanted";
/// The largest list, in bytes.
const LIST_MAX: usize = 4 << 20;
/// The shortest and the longest pause between two lists.
const BATCH_DELAY: Duration = Duration::from_millis(500);
const REPEAT: Duration = Duration::from_secs(20);

/// The datacenter, the service and the last read of each copy.
type CopiesInUse = Vec<(String, ServiceName, SystemTime)>;

impl Copies {
    pub(super) async fn inform_siblings(&self) {
        loop {
            let wanted: CopiesInUse = self.0.entries.lock().values().map(last_use).collect();
            if wanted.is_empty() {
                self.0.begun.notified().await;
                continue;
            }

            let list =
                postcard::to_allocvec(&wanted).expect("names and times since 1970 always encode");
            self.links().tell_siblings(PATH, list.into()).await;
            tokio::time::sleep(BATCH_DELAY).await;
            // The list is sent again when a copy begins, or else after the timeout.
            _ = tokio::time::timeout(REPEAT, self.0.begun.notified()).await;
        }
    }
}

/// The datacenter and the service of a copy, and when it was last in use.
fn last_use(entry: &Entry) -> (String, ServiceName, SystemTime) {
    let read = if entry.is_held() {
        SystemTime::now()
    } else {
        *entry.copy.last_read.lock()
    };
    (
        entry.copy.datacenter.clone(),
        entry.copy.service.clone(),
        read,
    )
}

impl LinkHandler for Copies {
    fn prefix(&self) -> &'static str {
        PATH
    }

    fn answer_link(&self, datacenter: String, request: Request<Incoming>) -> AgentResponse<'_> {
        Box::pin(async move {
            let body = Limited::new(request.into_body(), LIST_MAX)
                .collect()
                .await
                .ok();
            let wanted =
                body.and_then(|body| postcard::from_bytes::<CopiesInUse>(&body.to_bytes()).ok());
            let mut response = Response::new(whole_body(""));
            match wanted.filter(|_| datacenter == self.links().own()) {
                Some(wanted) => wanted
                    .iter()
                    .for_each(|(origin, service, read)| self.adopt(origin, service, *read)),
                None => *response.status_mut() = StatusCode::BAD_REQUEST,
            }
            response
        })
    }
}
