//! A client agent without a copy of the registry: servers handle its reads.
//!
//! The agent holds an [`Excerpt`](callboard_registry::Excerpt): the rows of its own node, and the
//! tokens that its clients use. [`feed`] keeps it current by asking one server, [`answer`] is the
//! server's part. Everything else is asked when it is needed, by [`ask`].

mod answer;
mod ask;
mod feed;
mod reach;

pub(crate) use answer::answer;
