//! The facts that Consul and earlier releases state only in texts. No other module reads them there.
//!
//! Each is read where it enters, and has a type from then on. The texts are still written, because
//! those programs read them, and because Consul's responses have no other place for them.

mod message;
mod output;
mod row_marks;

pub use message::{
    CallStatus, DUPLICATE_IDENTITY, FailureKind, QUOTA_REACHED, is_duplicate_identity,
};
pub use output::{
    DRAINING_OUTPUT, PROCESS_ENDED, RUNTIME_STUCK, condition_of, condition_of_check,
    listens_elsewhere, only_timed_out,
};
pub use row_marks::{mark_check, mark_instance, unmark_check, unmark_instance};
