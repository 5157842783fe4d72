//! Prepared queries: a stored request for the instances of a service.
//!
//! `definition` contains the types, `validate` the rules for a single definition, `template`
//! renders templates. The registry checks that the name is free and the session exists.

mod definition;
mod template;
mod validate;

pub use definition::{
    CapturedToken, DEFINITION_MAX, InvalidQuery, QueryDefinition, QueryDns, QueryFailover,
    QueryService, QueryTarget, QueryTemplate,
};
pub use template::Pattern;
pub use validate::uuid_form;
