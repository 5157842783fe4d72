//! Judges what is wrong with a cluster and with the calls between its services, and says why.
//!
//! This crate is internal to the program `callboard`: its items can change in any version.
//!
//! It knows neither the registry nor the cluster. A node passes in what it has, and the command
//! line reads the same through the HTTP API, so both come to the same result.
//!
//! | Module | Answers |
//! | --- | --- |
//! | [`traffic`] | which services call each other, how the calls end, and which instances to avoid |
//! | [`problems`] | what needs attention |
//! | [`called`] | which instances a name selects |
//! | [`explain`] | where one call goes, and why it leaves instances out |

pub mod called;
pub mod explain;
pub mod problems;
pub mod traffic;
