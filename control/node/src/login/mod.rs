//! Asks the server with the keys of an auth method. The rules of a login are in
//! `callboard_cluster::acl::login`, and the client for Kubernetes in `callboard_common`.

pub mod jwks;
