//! Writes to prepared queries.

use std::fmt;

use callboard_proto::text::Text;
use serde::{Deserialize, Serialize};

/// The JSON of a query. It may contain a token, so it is not printed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryBody(pub Text);

impl fmt::Debug for QueryBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// A write to prepared queries.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum QueryCommand {
    /// Creates a query with a new id.
    Create(QueryBody),
    /// Replaces a query.
    Update(QueryBody),
    /// Removes a query.
    Delete(Text),
}
