//! Asks the other systems that a login depends on: the server with the keys of an auth method, and
//! the API server of Kubernetes. The rules of a login are in `callboard_cluster::acl::login`.

pub mod jwks;
pub mod kubernetes;
