//! Remote execution: runs commands that other nodes ask for, compatible with `consul exec`.
//!
//! The caller opens a session, writes a job below `PREFIX/SESSION/`, and fires an internal event
//! that names both. Each node that matches the event's filters reads the job and writes its
//! acknowledgement, output and exit code below `PREFIX/SESSION/NODE/`. The session holds all these
//! keys: when it ends, they are deleted and running programs are stopped. Background processes that
//! a program left behind keep running.
//!
//! `callboard_common::exec` names the keys and formats for both sides; the command line's `exec` is
//! the other side. `listen` receives jobs, `job_store` reads and writes the keys (`server_rows`
//! reads them on a client agent), `run` runs one program, `output` splits its output.

mod job_store;
mod listen;
mod output;
mod run;
mod server_rows;

pub use listen::{Exec, listen};
