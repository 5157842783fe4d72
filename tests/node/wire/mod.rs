//! Responses compared with recordings of a real Consul, and with test vectors.
//!
//! `recorded` replays the recordings: `replay` over HTTP, `names` over DNS, both in the recorded
//! order. `compare` finds differences in status, headers and JSON, apart from values that vary
//! between runs, such as indexes and times. `differences` and `acl_differences` list the intended
//! differences, each with its reason. `table` writes the results to the conformance pages.
//! `vectors` checks the test vectors, `reads` what neither covers.

mod acl_differences;
mod compare;
mod datacenters;
mod differences;
mod federation;
mod names;
mod reads;
mod recorded;
mod replay;
mod table;
mod vectors;
