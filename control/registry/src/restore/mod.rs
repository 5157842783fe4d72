//! Replaces the state with one from a backup.
//!
//! **A restore turns back data, and not the living cluster.** Keys, config entries, prepared queries
//! and what was registered by hand become those of the snapshot. Whatever a running process has or
//! relies on stays as it is.
//!
//! | File | Responsible for |
//! | --- | --- |
//! | `steps` | receiving the state in pieces, and replacing the present one |
//! | `credentials` | keeping tokens, revocations, the CA and the certificates of edges |
//! | `processes` | keeping running instances, sessions and locks |
//! | `sites` | keeping what the hosts run, and the intentions for it |

mod credentials;
mod processes;
mod sites;
mod steps;
