//! Links between the servers of different datacenters.
//!
//! Each server keeps one HTTP/2 connection to a server of every other datacenter, on a port that
//! has no route to consensus. It sends a greeting every second, which tells both sides about
//! servers and further datacenters, and shows whether the link works. The servers of one datacenter
//! greet each other too, so that joining one of them is enough.

mod connection;
mod directory;
mod greeting;
mod handle;
mod keep;
mod primary;
mod serve;

pub use crate::http2::{Body, whole_body};
pub use directory::{DIRECTORY_FILE, WanServer, has_stored_links};
pub use handle::{LinkError, LinkOptions, LinkStatus, Links};
pub use primary::membership_proof;
pub use serve::LinkHandler;
