//! On a client agent without a copy of the registry: the last responses to reads that may be old, for the time when no
//! server responds. When the cache is full, rarely used responses are evicted first.

use std::time::Instant;

use bytes::Bytes;
use callboard_proto::acl::rows::SecretHash;
use http::HeaderMap;

use crate::byte_cache::{ByteCache, byte_cache, store};

/// The maximum size of all responses, in bytes.
const BYTES_MAX: usize = 16 << 20;
/// The estimated size of a response besides its path and body, mostly headers, in bytes.
const HEAD: usize = 1024;

/// The cache key: the token, and the path with the parameters that the response depends on.
pub(crate) type Question = (SecretHash, String);

/// A response with the time at which it was received.
#[derive(Debug, Clone)]
pub(crate) struct LastAnswer {
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    pub(crate) at: Instant,
}

/// The responses.
pub(crate) struct LastAnswers(ByteCache<Question, LastAnswer>);

impl Default for LastAnswers {
    fn default() -> LastAnswers {
        LastAnswers(byte_cache(BYTES_MAX / HEAD, BYTES_MAX))
    }
}

impl LastAnswers {
    pub(crate) fn get(&self, question: &Question) -> Option<LastAnswer> {
        self.0.get(question).map(|(answer, _)| answer)
    }

    pub(crate) fn put(&self, question: Question, answer: LastAnswer) {
        let size = HEAD + question.1.len() + answer.body.len();
        store(&self.0, question, answer, size);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_response_is_kept_within_the_size_limit() {
        let answers = LastAnswers::default();
        let question = |path: &str| (SecretHash([0; 32]), path.to_owned());
        let put = |path: &str, length| {
            let answer = LastAnswer { headers: HeaderMap::new(), body: vec![0; length].into(), at: Instant::now() };
            answers.put(question(path), answer);
        };
        let known = |path: &str| answers.get(&question(path)).map(|answer| answer.body.len());
        put("a", 10);
        put("b", 10);
        put("a", 20);
        assert_eq!((known("a"), known("b")), (Some(20), Some(10)));
        put("b", BYTES_MAX + 1);
        assert_eq!(known("b"), None, "a response that is too large still replaces the older one");
        put("c", BYTES_MAX / 2);
        put("d", BYTES_MAX / 2);
        assert_eq!((known("c"), known("d")), (None, Some(BYTES_MAX / 2)));
    }
}
