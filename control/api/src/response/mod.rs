//! Responses, and the caches of encoded ones.

pub(crate) mod body;
pub(crate) mod byte_cache;
pub(crate) mod cache;
pub(crate) mod gzip;
pub(crate) mod last_answers;
pub(crate) mod long_work;
pub(crate) mod reply;
pub(crate) mod row_list;
pub(crate) mod unread;
