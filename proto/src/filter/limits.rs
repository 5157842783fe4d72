//! The limits on filters from clients.

/// The maximum length of an expression, in bytes.
pub const TEXT_BYTES_MAX: usize = 8 * 1024;

/// The maximum nesting of parentheses and `not` around a comparison; the parser and the evaluation
/// recurse this deep.
pub const DEPTH_MAX: usize = 64;

/// The maximum number of `matches` comparisons; compiling a pattern is the most expensive part of a
/// filter.
pub const PATTERNS_MAX: usize = 16;

/// The maximum size of a compiled pattern, in bytes.
pub const PATTERN_BYTES_MAX: usize = 512 * 1024;
