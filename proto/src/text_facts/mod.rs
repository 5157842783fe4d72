//! The facts that stand only in texts: in the output of a check, as Consul has it, and in the cause
//! of a reported call. No other module reads them there.
//!
//! Each is read where it enters, and has a type from then on.

mod call_status;
mod output;

pub use call_status::CallStatus;
pub use output::{
    CRASHED_OUTPUT, DRAINING_OUTPUT, PROCESS_ENDED, RUNTIME_STUCK, condition_of,
    condition_of_check, listens_elsewhere, only_timed_out,
};
