//! Text from users, made safe for logs and terminals; ages, rates and changes as text.

pub mod age;
pub mod difference;
pub mod mask;
pub mod printable;
pub mod success_rate;
