//! `bridge` and `import` on bad days, beside a real Consul. `tests/install/migration` moves whole
//! hosts.
#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

mod backups;
mod failures;
mod later_versions;
mod locks;
mod operation;
mod pair;
mod relay;
mod rights;
mod size;
mod stored;
