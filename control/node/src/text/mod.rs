//! Text from users: decoded from files, and made safe for logs and terminals.

pub mod encoding;
pub mod mask;
pub mod printable;
pub mod timestamp;
