//! Limits of HTTP/2 that all our ports share. Beyond one of them the library ends the whole
//! connection, with every request on it, so ordinary peers must stay far below.

/// The requests that are reset before the server has looked at them. After a stall of the network,
/// all that the client has sent and cancelled meanwhile arrive together.
pub const EARLY_RESETS_MAX: usize = 4_096;
/// The streams that are reset for a fault of the peer, in the whole life of a connection. Late data
/// of a cancelled request counts as such a fault.
pub const STREAM_ERRORS_MAX: usize = 65_536;
