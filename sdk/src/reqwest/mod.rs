//! Adapters for reqwest: `http://users/7` reaches an instance of the service `users`.
//!
//! [`Balance`] is a middleware for `reqwest-middleware`. It balances each request, retries within
//! the retry budget, records outcomes, and counts a call until its body has ended. It leaves hosts
//! unchanged that are not services.

mod balance;
mod destinations;
mod endpoint_urls;
mod progress;
mod proxy;
mod redirect;
mod transport;

pub use balance::Balance;
