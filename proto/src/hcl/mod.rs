//! HCL, the language of configuration files, access control rules and config entries, parsed to the
//! equivalent JSON.
//!
//! This is HCL 1, which Consul uses (`hashicorp/hcl`, README, "Syntax"), not the HCL 2 of other
//! tools: a block or setting need not end with its line, and lists may contain objects with blocks.
//! Nothing is evaluated: `${…}` is plain text. The parser is our own because `hcl-rs` and
//! `hcl-edit` implement HCL 2, and reject files that Consul accepts.
//!
//! `lexer` splits the text into tokens, `reader` builds the value, `parse` also accepts JSON.

mod count;
mod error;
mod lexer;
mod parse;
mod reader;
#[cfg(test)]
mod tests;

pub use count::{CONTAINERS_MAX, VALUES_MAX, check_json_size};
pub use error::{DEPTH_MAX, Error};
pub use parse::{parse, parse_file};
