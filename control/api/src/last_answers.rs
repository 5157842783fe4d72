//! On a client agent without a copy of the registry: the last answers to reads that may be old, for the time when no server
//! answers. The oldest ones make room for new ones.

use std::collections::{HashMap, VecDeque};
use std::time::Instant;

use bytes::Bytes;
use callboard_proto::acl::rows::SecretHash;
use http::HeaderMap;
use parking_lot::Mutex;

/// The most bytes of all answers.
const BYTES_MAX: usize = 16 << 20;
/// What an answer takes beside its path and its body: mostly its headers.
const HEAD: usize = 1024;

/// What was asked: the token, and the path with the parameters that the answer depends on.
pub(crate) type Question = (SecretHash, String);

/// An answer with the time at which it was true.
#[derive(Debug, Clone)]
pub(crate) struct LastAnswer {
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    pub(crate) at: Instant,
}

/// The answers.
#[derive(Default)]
pub(crate) struct LastAnswers(Mutex<Answers>);

#[derive(Default)]
struct Answers {
    by_question: HashMap<Question, LastAnswer>,
    /// Each question once, the oldest answer first.
    order: VecDeque<Question>,
    bytes: usize,
}

impl LastAnswers {
    pub(crate) fn get(&self, question: &Question) -> Option<LastAnswer> {
        self.0.lock().by_question.get(question).cloned()
    }

    pub(crate) fn put(&self, question: Question, answer: LastAnswer) {
        let size = |(_, path): &Question, answer: &LastAnswer| HEAD + 2 * path.len() + answer.body.len();
        let mut answers = self.0.lock();
        let Answers { by_question, order, bytes } = &mut *answers;
        *bytes += size(&question, &answer);
        if let Some(before) = by_question.insert(question.clone(), answer) {
            *bytes -= size(&question, &before);
            order.retain(|other| *other != question);
        }
        order.push_back(question);
        while *bytes > BYTES_MAX {
            let Some(oldest) = order.pop_front() else { return };
            if let Some(answer) = by_question.remove(&oldest) {
                *bytes -= size(&oldest, &answer);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_answers_stay() {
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
        let rest = BYTES_MAX - 2 * HEAD - 24;
        put("c", rest);
        assert_eq!((known("a"), known("b"), known("c")), (Some(20), None, Some(rest)));
        put("d", BYTES_MAX + 1);
        assert_eq!((known("a"), known("c"), known("d")), (None, None, None));
        assert_eq!(answers.0.lock().bytes, 0);
    }
}
