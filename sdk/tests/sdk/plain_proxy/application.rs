//! What the instances of a world do with a call, whichever proxy has sent it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _};
use http::{Response, StatusCode};
use http_body::Frame;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until};

use super::calls::Call;
use super::world::{EventKind, Kind, Room, World};

pub(super) type Body = BoxBody<Bytes, Infallible>;

/// The instances of the service.
pub(super) struct Application {
    pub(super) world: Arc<World>,
    /// The time from which those of the world count.
    pub(super) began: Instant,
    workers: Vec<Semaphore>,
}

impl Application {
    pub(super) fn new(world: Arc<World>, began: Instant) -> Self {
        let count = match world.room {
            Room::Unlimited => Semaphore::MAX_PERMITS,
            Room::Workers { count, .. } => count,
        };
        let workers = world.round_trips.iter().map(|_| Semaphore::new(count));
        Self {
            workers: workers.collect(),
            world,
            began,
        }
    }

    /// Serves a call whose request has arrived whole. `call_itself` makes a call to the own service,
    /// and returns whether that has succeeded.
    pub(super) async fn respond(
        self: Arc<Self>,
        instance: usize,
        call: Call,
        call_itself: impl FnOnce(Call) -> BoxFuture<'static, bool>,
    ) -> Response<Body> {
        sleep(self.world.round_trips[instance]).await;
        sleep_until(self.end_of_stall(instance)).await;

        let kind = self.world.routes[call.route].kind;
        match kind {
            Kind::Hangs(share) if call.fate < share => std::future::pending().await,
            Kind::Fails(share, status) if call.fate < share => return with_status(status),
            Kind::LongPoll(time) => sleep(time.mul_f64(call.fate)).await,
            _ => {}
        }
        if kind == Kind::CallsItself && !call_itself(Call { route: 0, ..call }).await {
            return with_status(502);
        }

        let finishes_abandoned = matches!(
            self.world.room,
            Room::Workers {
                finishes_abandoned: true,
                ..
            }
        );
        if finishes_abandoned {
            tokio::spawn(self.work(instance, call)).await.unwrap();
        } else {
            self.work(instance, call).await;
        }

        match kind {
            Kind::Stream(time) => Response::new(slow_body(time)),
            _ => with_status(200),
        }
    }

    async fn work(self: Arc<Self>, instance: usize, call: Call) {
        let _worker = self.workers[instance].acquire().await.unwrap();

        let factor = call.work_factor * self.slowdown(call.route);
        sleep(self.world.routes[call.route].work.mul_f64(factor)).await;
        sleep_until(self.end_of_stall(instance)).await;
    }

    /// Returns when the instance runs again; now if it is running.
    fn end_of_stall(&self, instance: usize) -> Instant {
        let now = self.began.elapsed();
        let ends = self.world.events_at(now).map(|event| match event.kind {
            EventKind::Stall { is_everywhere } if is_everywhere || instance == 0 => {
                event.during.end
            }
            _ => now,
        });
        self.began + ends.max().unwrap_or(now)
    }

    fn slowdown(&self, slowed: usize) -> f64 {
        let now = self.began.elapsed();
        let factors = self.world.events_at(now).map(|event| match event.kind {
            EventKind::Slowdown {
                route,
                factor,
                is_gradual,
            } if route.is_none_or(|route| route == slowed) => {
                let length = event.during.end - event.during.start;
                let progress = (now - event.during.start).div_duration_f64(length);
                1.0 + (factor - 1.0) * if is_gradual { progress } else { 1.0 }
            }
            _ => 1.0,
        });
        factors.fold(1.0, f64::max)
    }
}

fn with_status(status: u16) -> Response<Body> {
    let mut response = Response::new(Full::from("done").boxed());
    *response.status_mut() = StatusCode::from_u16(status).unwrap();
    response
}

/// Returns a body without a length, whose pieces take this time in all.
pub(super) fn slow_body(time: Duration) -> Body {
    const PIECES: u32 = 4;

    let piece = |()| Ok(Frame::data(Bytes::from_static(&[0; 1024])));
    let pieces =
        futures_util::stream::iter(0..PIECES).then(move |_| sleep(time / PIECES).map(piece));
    BodyExt::boxed(StreamBody::new(pieces))
}
