//! The images and their pages with a real Docker engine: `cargo verify long docker`.
//!
//! `guest.sh` runs a host for the `engine`, and `images.sh` makes the images that it cannot pull.

mod compose;
mod consul_image;
mod engine;
mod labels;
mod recording;
