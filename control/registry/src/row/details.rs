//! The fields that rows have gained. Their names are part of the format, their order is not.
//!
//! The keeper and the reader are stored as marks in the other fields (`stored::row_marks`), and no
//! appendix can contradict those.

use callboard_proto::condition::Condition;
use callboard_proto::keeper::Keeper;
use callboard_proto::text::Text;
use serde::{Deserialize, Serialize};

/// The details of an instance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InstanceDetails {
    /// What keeps it registered.
    #[serde(skip)]
    pub keeper: Keeper,
}

/// The details of a check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CheckDetails {
    /// What keeps it registered.
    #[serde(skip)]
    pub keeper: Keeper,
    /// The accessor of the token with which an alias check reads.
    #[serde(skip)]
    pub reader: Option<Text>,
    /// The facts behind its output.
    #[serde(skip_serializing_if = "is_default")]
    pub condition: Condition,
}

/// The details of a release.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReleaseDetails {
    /// The routes that are meant to change, such as `GET /users/*`.
    #[serde(skip_serializing_if = "is_default")]
    pub changed_routes: Vec<String>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
