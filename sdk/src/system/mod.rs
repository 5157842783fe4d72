//! What only Linux has, and what other systems do in its place.
//!
//! `linux` and `elsewhere` have the same items, so their callers need no `cfg`.

#[cfg(not(target_os = "linux"))]
mod elsewhere;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(feature = "check")]
pub(crate) mod process;

#[cfg(not(target_os = "linux"))]
pub(crate) use elsewhere::*;
#[cfg(target_os = "linux")]
pub(crate) use linux::*;
