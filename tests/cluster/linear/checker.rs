//! Decides whether a history is linearizable, by the search of Wing and Gong (1993) with the cache
//! of Lowe (2017).
//!
//! It is independent of the tested system. An operation without a response may have taken effect at
//! any time after it was sent, or never.

use std::collections::HashSet;
use std::hash::Hash;

/// The sequential behaviour of one object.
pub(crate) trait Model {
    /// Everything that later responses depend on.
    type State: Clone + Eq + Hash;
    /// A request with its response.
    type Op;

    /// The state after an operation; `None` if this state cannot give the response.
    fn step(state: &Self::State, op: &Self::Op) -> Option<Self::State>;
}

/// An operation of a history. Times only define an order, and each is unique.
#[derive(Debug, Clone)]
pub(crate) struct Event<Op> {
    /// The time of the request.
    pub(crate) sent: u64,
    /// The time of the response; `None` if there was none.
    pub(crate) answered: Option<u64>,
    pub(crate) op: Op,
}

/// The maximum number of configurations in a search.
const CONFIGURATIONS_MAX: usize = 20_000_000;

/// Whether an order of the operations explains every response.
///
/// # Panics
/// When the search exceeds [`CONFIGURATIONS_MAX`] configurations.
pub(crate) fn is_linearizable<M: Model>(start: M::State, history: &[Event<M::Op>]) -> bool {
    let mut events: Vec<&Event<M::Op>> = history.iter().collect();
    events.sort_by_key(|event| event.sent);
    let must = events
        .iter()
        .filter(|event| event.answered.is_some())
        .count();
    let mut seen: HashSet<(Done, M::State)> = HashSet::new();
    let mut open = vec![(Done::none(events.len()), 0, start)];
    while let Some((done, count, state)) = open.pop() {
        if count == must {
            return true;
        }
        assert!(
            seen.len() < CONFIGURATIONS_MAX,
            "the search exceeds its limit"
        );
        // The next operation was sent before the first response that is still unexplained.
        let pending = events.iter().enumerate().filter(|(at, _)| !done.has(*at));
        let first_answer = pending
            .clone()
            .filter_map(|(_, event)| event.answered)
            .min()
            .unwrap_or(u64::MAX);
        for (at, event) in pending.take_while(|(_, event)| event.sent < first_answer) {
            let Some(next) = M::step(&state, &event.op) else {
                continue;
            };
            let configuration = (done.with(at), next);
            if seen.insert(configuration.clone()) {
                let (done, next) = configuration;
                open.push((done, count + usize::from(event.answered.is_some()), next));
            }
        }
    }
    false
}

/// The set of operations that have taken effect.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Done(Box<[u64]>);

impl Done {
    fn none(count: usize) -> Done {
        Done(vec![0; count.div_ceil(64)].into())
    }

    fn has(&self, at: usize) -> bool {
        self.0[at / 64] >> (at % 64) & 1 == 1
    }

    fn with(&self, at: usize) -> Done {
        let mut done = self.clone();
        done.0[at / 64] |= 1 << (at % 64);
        done
    }
}
