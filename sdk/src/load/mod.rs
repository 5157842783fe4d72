//! The load of a server: measured where it serves, reported to callers, and probed by them.
//!
//! A [`LoadReporter`] counts the requests in flight and measures how long requests take at that
//! load. The load is reported in a header of each response (`callboard-load`), and over UDP by a
//! `responder`, whose port instances advertise in their metadata (`callboard-probe`). A `prober`
//! probes the endpoints of one service as often as its calls need it, and feeds the replies to the
//! pool from which [`crate::balance::Policy::Prequal`] chooses. A caller with a bounded policy
//! ([`crate::balance::Policy::bounded`]) sends the bound with its request (`callboard-bound`),
//! and the server's layer refuses requests beyond it. `delivery` marks the requests that a server
//! has refused. Formats and schedules are pure; only `responder` and `prober` use sockets.

mod bound;
mod delivery;
mod header;
mod layer;
mod packet;
mod prober;
mod reporter;
mod responder;
mod samples;
mod schedule;

pub use delivery::Undelivered;
pub(crate) use delivery::{is_broken, take_hop_headers};
pub use layer::{ReportLoad, ReportLoadLayer, ReportedBody};
pub use reporter::{LoadReporter, Serving};
pub use responder::Responder;

pub use self::{
    bound::{BOUND_HEADER, admits, is_refusal, read_bound},
    delivery::{mark_broken, report},
    header::{LOAD_HEADER, read, write},
    packet::{PACKET_LEN, Packet},
    prober::{Prober, ProberSettings},
    schedule::{ProbeBudget, Schedule},
};

/// The metadata key with the UDP port on which an instance responds to probes. A server of ours that
/// callers cannot probe declares port 0.
pub const PROBE_META: &str = "callboard-probe";
