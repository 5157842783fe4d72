//! Former names and deprecated items, by the module that re-exports them. Programs written against
//! earlier releases compile with them, and nothing else uses them.

#![allow(deprecated, reason = "the former items refer to one another")]

pub(crate) mod failure_log;
mod row_marks;

#[cfg(feature = "server")]
pub(crate) mod compile {
    use crate::config_entry::compile::CompileRequest;

    /// The former name of [`CompileRequest`].
    #[deprecated(since = "0.7.0", note = "renamed to `CompileRequest`")]
    pub type Asked<'a> = CompileRequest<'a>;
}

#[cfg(feature = "server")]
pub(crate) mod dns {
    use crate::dns::ParsedName;

    // The former name. It is a re-export because variants cannot be imported through a type alias.
    #[doc(no_inline)]
    pub use crate::dns::LookupResult as Found;

    /// The former name of [`ParsedName`].
    #[deprecated(since = "0.7.0", note = "renamed to `ParsedName`")]
    pub type Asked<'z> = ParsedName<'z>;
}

#[cfg(feature = "server")]
pub(crate) mod acl {
    use crate::api::acl::PolicySources;

    /// The former name of [`PolicySources`].
    #[deprecated(since = "0.7.0", note = "renamed to `PolicySources`")]
    pub type Given = PolicySources;
}
