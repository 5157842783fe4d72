//! A row in memory, and its conversion to and from the fields that every release reads.

use std::borrow::Cow;
use std::fmt::Debug;
use std::ops::{Deref, DerefMut};

use callboard_proto::api::check::NewCheck;
use callboard_proto::keeper::Keeper;
use callboard_proto::text_facts;
use callboard_proto::{Check, Instance};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::details::{CheckDetails, InstanceDetails};
use crate::stored::row_marks;

/// An instance in the registry.
pub type InstanceRow = Row<Instance>;
/// A check in the registry.
pub type CheckRow = Row<Check>;
/// A check to be registered.
pub type NewCheckRow = Row<NewCheck>;

/// Public fields, which cannot grow, with details, which can. It dereferences to the fields, and is
/// serialized.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row<F: Fields> {
    /// The fields, without marks in their texts.
    pub fields: F,
    /// The details.
    pub details: F::Details,
}

/// The fields of a row that every release has.
pub trait Fields: Clone {
    /// The fields that were added since.
    type Details: Debug + Clone + Default + Eq;

    /// Takes out the details that are stored in texts.
    fn unmark(&mut self) -> Self::Details;

    /// Puts them back.
    fn mark(&mut self, details: &Self::Details);
}

impl Fields for Instance {
    type Details = InstanceDetails;

    fn unmark(&mut self) -> InstanceDetails {
        let keeper = row_marks::unmark_instance(self);
        InstanceDetails { keeper }
    }

    fn mark(&mut self, details: &InstanceDetails) {
        row_marks::mark_instance(self, details.keeper);
    }
}

impl Fields for Check {
    type Details = CheckDetails;

    fn unmark(&mut self) -> CheckDetails {
        let (keeper, reader) = row_marks::unmark_check(self);
        CheckDetails {
            keeper,
            reader,
            condition: text_facts::condition_of_check(self.id.as_str(), &self.notes, &self.output),
        }
    }

    fn mark(&mut self, details: &CheckDetails) {
        row_marks::mark_check(self, details.keeper, details.reader.as_ref());
    }
}

impl Fields for NewCheck {
    type Details = CheckDetails;

    fn unmark(&mut self) -> CheckDetails {
        self.check.unmark()
    }

    fn mark(&mut self, details: &CheckDetails) {
        self.check.mark(details);
    }
}

impl<F: Fields> Row<F> {
    /// Builds the rows of a writer that states no details.
    pub fn all(fields: impl IntoIterator<Item = F>) -> Vec<Row<F>> {
        fields.into_iter().map(Row::from).collect()
    }

    /// The row as a release without details has it.
    fn marked(&self) -> Cow<'_, F> {
        let mut fields = Cow::Borrowed(&self.fields);
        if self.details != F::Details::default() {
            fields.to_mut().mark(&self.details);
        }
        fields
    }
}

impl InstanceRow {
    /// Whether every release finds the rows equal, apart from their indexes.
    #[must_use]
    pub fn same_as(&self, other: &InstanceRow) -> bool {
        self.marked().same_as(&other.marked())
    }

    /// Whether the agent of its node leaves it alone.
    #[must_use]
    pub fn is_of_application(&self) -> bool {
        self.details.keeper == Keeper::Application
    }
}

impl CheckRow {
    /// A check that the agent of its node leaves alone.
    #[must_use]
    pub fn of_application(check: Check) -> CheckRow {
        let mut row = CheckRow::from(check);
        row.details.keeper = Keeper::Application;
        row
    }

    /// Whether every release finds the rows equal, apart from their indexes.
    #[must_use]
    pub fn same_as(&self, other: &CheckRow) -> bool {
        self.marked().same_as(&other.marked())
    }

    /// Whether the agent of its node leaves it alone.
    #[must_use]
    pub fn is_of_application(&self) -> bool {
        self.details.keeper == Keeper::Application
    }

    /// The check for a registration. Without `status_given`, an existing one keeps its status.
    #[must_use]
    pub fn into_new(self, status_given: bool) -> NewCheckRow {
        Row {
            fields: NewCheck {
                check: self.fields,
                status_given,
            },
            details: self.details,
        }
    }
}

impl NewCheckRow {
    /// The check that is registered.
    #[must_use]
    pub fn into_check(self) -> CheckRow {
        Row {
            fields: self.fields.check,
            details: self.details,
        }
    }
}

impl<F: Fields> From<F> for Row<F> {
    /// Builds the row of a writer that states no details.
    fn from(mut fields: F) -> Row<F> {
        let details = fields.unmark();
        Row { fields, details }
    }
}

impl<F: Fields> Deref for Row<F> {
    type Target = F;

    fn deref(&self) -> &F {
        &self.fields
    }
}

impl<F: Fields> DerefMut for Row<F> {
    fn deref_mut(&mut self) -> &mut F {
        &mut self.fields
    }
}

impl<F: Fields + Serialize> Serialize for Row<F> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.marked().serialize(to)
    }
}

impl<'de, F: Fields + Deserialize<'de>> Deserialize<'de> for Row<F> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Row<F>, D::Error> {
        F::deserialize(from).map(Row::from)
    }
}
