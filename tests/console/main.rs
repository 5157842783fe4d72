//! The web console in a browser: scripts drive Chromium by mouse and keyboard against a real node,
//! and check the results through the API.
//!
//! A script fails on any error in the browser's console, failed request, violation of the content
//! policy, or finding of axe-core. `browser.mjs` has what the scripts share; `harness` runs them.

mod catalog;
mod cluster;
mod datacenters;
mod dialogs;
mod edge;
mod fleet;
mod harness;
mod problems;
