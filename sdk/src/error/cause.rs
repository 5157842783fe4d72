//! The cause of an error, and an error with all its causes on one line.

use std::error::Error;

/// The cause of an error, from any library.
pub type Cause = Box<dyn Error + Send + Sync>;

/// Formats an error and all its causes on one line.
pub fn chain(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        // Many wrappers already include their source in their own text, and some all its causes.
        let next_text = next.to_string();
        let is_included = text.ends_with(&next_text) || text.contains(&format!(": {next_text}: "));
        if !is_included {
            text.push_str(": ");
            text.push_str(&next_text);
        }
        cause = next.source();
    }
    text
}
