//! The macro with which tables check their invariants.

/// Returns an error with a formatted text from the enclosing function, unless a condition holds.
macro_rules! ensure {
    ($holds:expr, $($text:tt)+) => {{
        let holds: bool = $holds;
        if !holds {
            return Err(format!($($text)+));
        }
    }};
}

pub(crate) use ensure;
