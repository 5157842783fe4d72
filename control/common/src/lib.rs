//! What a control node and its command line both need, so that the command line can be built
//! without the node.
//!
//! This crate is internal to the program `callboard`: its items can change in any version. It knows
//! neither the registry nor the cluster. What only one side uses does not belong here.
//!
//! | For | Modules |
//! | --- | --- |
//! | the HTTP API | [`target`], [`responses`], [`watch`], [`exec`], [`event_filter`] |
//! | other programs | [`consul`], [`consul_client`], [`dns_probe`], [`envoy`], [`grpc_rules`], [`kubernetes`] |
//! | this host | [`child_process`], [`commit`], [`gossip_key`], [`private_files`], [`tls`] |
//! | people | [`text`], [`entry_choices`], [`site_file`] |

pub mod child_process;
pub mod commit;
pub mod consul;
pub mod consul_client;
pub mod dns_probe;
pub mod entry_choices;
pub mod envoy;
pub mod event_filter;
pub mod exec;
pub mod gossip_key;
pub mod grpc_rules;
pub mod kubernetes;
pub mod private_files;
pub mod responses;
pub mod site_file;
pub mod target;
pub mod text;
pub mod tls;
pub mod watch;
