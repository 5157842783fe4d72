//! Adapters for reqwest: `http://users/7` reaches an instance of the service `users`.
//!
//! [`Balance`] is a middleware for `reqwest-middleware`. It balances each request, retries within the retry budget,
//! records outcomes, and counts a call until its body has ended. [`Resolver`] is a DNS resolver for reqwest. It
//! balances connections only and records no outcomes: use it for `https://` and for clients without middlewares. Both
//! leave hosts unchanged that are not services.

mod balance;
mod proxy;
mod resolver;
mod transport;

pub use balance::Balance;
pub use resolver::Resolver;
