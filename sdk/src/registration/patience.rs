//! How long a program waits for the first confirmation of its registration.

use std::time::Duration;

/// The wait that the application has asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Patience {
    /// It has asked for none. A server then never gives up, because it has callers already.
    Default,
    /// The registration fails after this time.
    Limited(Duration),
    /// The application does not wait.
    Background,
}

impl Patience {
    /// The length of the default wait.
    pub(crate) const DEFAULT_WAIT: Duration = Duration::from_secs(30);
}
