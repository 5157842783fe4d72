//! The cause of an error, and an error with all its causes on one line.

use std::error::Error;

/// The cause of an error, from any library.
pub type Cause = Box<dyn Error + Send + Sync>;

/// Formats an error and all its causes on one line.
pub fn chain(error: &(dyn Error + 'static)) -> String {
    chain_with(error, |cause| cause.to_string())
}

/// As [`chain`], with a function that describes each cause.
pub(crate) fn chain_with(
    error: &(dyn Error + 'static),
    describe: fn(&(dyn Error + 'static)) -> String,
) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        // Many wrappers already include their source in their own text, and some all its causes.
        let next_text = describe(next);
        let is_included = text.ends_with(&next_text) || text.contains(&format!(": {next_text}: "));
        if !is_included {
            text.push_str(": ");
            text.push_str(&next_text);
        }
        cause = next.source();
    }
    text
}
