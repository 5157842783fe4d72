//! What happens when there is much data.

mod files;
mod growth;
mod quota;
mod setup;
mod snapshots;
