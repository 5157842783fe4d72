//! Items that the documentation does not show, because only programs of this repository need them.
//! They are no part of the interface that `cargo verify long semver` compares, so this file names
//! each of them.

#![allow(
    deprecated,
    unused_imports,
    reason = "it is enough that the names exist"
)]

use callboard::check::{
    Closure, News, NotRun, Runner, Verdict,
    alias::{Aliased, follow, missing},
    limits::{Breach, Figure, Quality, WINDOW_MAX, Window},
    output::clip,
    process::{Follower, ProcessError, Reading, Usage, listener, read as read_process},
    schedule::{Debounce, Reap, Step as CheckStep, first_delay, pause},
    timeout,
    ttl::expired,
};
use callboard::{
    balance::PickCounter,
    call::{Advice, Gradient, Histogram, LatencyWindow, Limiter, Permit},
    catalog::{LastGood, Store, StoreError},
    endpoint::{EjectionState, ProbePool, Tally},
    http::{Chunk, Pool, ReplayBody, UpgradedStream},
};
use callboard::{
    balance::{Ask, Group, Local, Only, Picked, Spill, Targets, Turns, Worker},
    call::{CallsOf, Inherited, Judge, Place, Seen, Shed, ShedLayer},
    endpoint::{Aside, Gauge, Replies},
    http::{
        Answer, Bounds, Lease, Payload, Piece, Streamed, Transport, TransportSettings, Unsent,
        discard,
    },
    load::{
        BOUND_HEADER, LOAD_HEADER, PACKET_LEN, PROBE_META, Packet, ProbeBudget, Prober,
        ProberSettings, Responder, Schedule, admits, is_refusal, read, read_bound, write,
    },
    registration::{Act, Moving, Plan, PlanSettings, Pulse, Told},
    route::{
        Action, Algorithm, Chosen, Entries, Hashes, HeaderChanges, Matcher, NewCookie, Rewrite,
        Rules, Split, Subset, Target, compile,
    },
    watch::{
        Cursor, CursorSettings, Dialled, Doubt, DoubtSettings, Held, Live, Question, Reply, Step,
        Verdict as Removal, endpoints,
    },
};
