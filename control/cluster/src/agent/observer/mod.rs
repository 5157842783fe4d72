//! A client agent without a copy of the registry: servers handle its reads.
//!
//! The agent holds an [`Excerpt`](callboard_registry::Excerpt): the rows of its own node, and the
//! tokens that its clients use. [`feed`] keeps it current by asking one server, [`answer`] is the
//! server's part. Everything else is asked when it is needed, by [`ask`]. `state` is what the agent
//! knows, `servers` chooses the server, `stored` keeps across restarts what the agent needs to find
//! them.

mod answer;
mod ask;
mod feed;
mod message;
mod reach;
mod servers;
mod state;
mod stored;

pub(crate) use answer::answer;
#[cfg(any(test, feature = "testing"))]
pub(crate) use message::ExcerptRequest;
#[cfg(feature = "testing")]
pub(crate) use message::ExcerptResponse;
pub(crate) use state::Feed;
pub(crate) use stored::Stored;
