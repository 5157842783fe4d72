//! Makes the control node and the sidecar ask for the same features of the libraries that they share.
//!
//! Cargo compiles a library again for each set of features, and with it all that depend on it. With
//! equal sets, the second `cargo install` compiles only its own code. The linker drops what a program
//! does not use. This crate is only its manifest, and a tidy test names what that lacks.
