//! Tells from the responses to a caller which instances it uses. Each instance responds with its
//! own name.

use std::collections::BTreeMap;

use callboard_tests::member::LONG;
use callboard_tests::wait;

/// The calls that each instance gets in one round.
const CALLS_EACH: usize = 4;

/// Repeats rounds of calls until one is spread evenly across exactly these instances, as round
/// robin does. `call` returns the body of a response, and panics if the call fails.
pub(crate) fn wait_for_even_spread(instances: &[&str], mut call: impl FnMut() -> String) {
    let even: BTreeMap<String, usize> = instances
        .iter()
        .map(|name| ((*name).to_owned(), CALLS_EACH))
        .collect();

    let mut counts = BTreeMap::new();
    wait::within(LONG, || {
        counts.clear();
        for _ in 0..instances.len() * CALLS_EACH {
            *counts.entry(call()).or_default() += 1;
        }
        (counts == even).then_some(())
    });
    assert_eq!(counts, even, "the calls of the last round, by instance");
}
