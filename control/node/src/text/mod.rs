//! Text from users, decoded from files and made safe for logs and terminals; times and rates as
//! text.

pub mod encoding;
pub mod mask;
pub mod printable;
pub mod success_rate;
pub mod timestamp;
