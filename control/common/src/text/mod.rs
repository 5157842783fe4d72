//! Text from users, decoded from files and made safe for logs and terminals; times, rates and
//! changes as text.

pub mod difference;
pub mod encoding;
pub mod mask;
pub mod printable;
pub mod success_rate;
pub mod timestamp;
