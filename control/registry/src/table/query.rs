//! The table of prepared queries, with the indexes of their names.

use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::prepared::{Pattern, QueryDefinition};
use callboard_proto::text::Text;
use imbl::OrdMap;

use super::config_rows::folded;
use crate::command::QueryBody;

/// A stored query.
#[derive(Debug, Clone)]
pub struct QueryRow {
    /// The parsed query.
    pub definition: Arc<QueryDefinition>,
    /// The regular expression of a template.
    pub(crate) pattern: Pattern,
    /// The query as JSON.
    pub(crate) body: QueryBody,
    /// The index of its creation.
    pub created: Index,
    /// The index of its last change.
    pub modified: Index,
}

/// All queries.
#[derive(Debug, Clone, Default)]
pub(crate) struct QueryTable {
    /// By id.
    pub(crate) rows: OrdMap<Text, QueryRow>,
    /// Ids by folded name.
    pub(crate) names: OrdMap<Text, Text>,
    /// Ids of templates by folded prefix.
    pub(crate) templates: OrdMap<Text, Text>,
    /// Ids by session.
    pub(crate) bound: OrdMap<(Text, Text), ()>,
    /// The index of the last change or removal.
    pub(crate) changed: Index,
}

impl PartialEq for QueryRow {
    /// The other fields are parsed from the body.
    fn eq(&self, other: &QueryRow) -> bool {
        (&self.body, self.created, self.modified) == (&other.body, other.created, other.modified)
    }
}

impl QueryRow {
    /// Parses a stored row.
    pub(crate) fn read(
        body: QueryBody,
        created: Index,
        modified: Index,
    ) -> Result<QueryRow, String> {
        let definition: QueryDefinition =
            serde_json::from_str(&body.0).map_err(|error| format!("a prepared query: {error}"))?;
        let pattern = definition.pattern().map_err(|error| error.0)?;
        Ok(QueryRow {
            definition: Arc::new(definition),
            pattern,
            body,
            created,
            modified,
        })
    }
}

impl QueryTable {
    pub(crate) fn insert(&mut self, row: QueryRow) {
        let id = Text::from(row.definition.id.as_str());
        let definition = row.definition.clone();
        self.remove(&id);
        let name = folded(&definition.name);
        if definition.is_template() {
            self.templates.insert(name, id.clone());
        } else if !name.is_empty() {
            self.names.insert(name, id.clone());
        }
        if !definition.session.is_empty() {
            self.bound
                .insert((definition.session.as_str().into(), id.clone()), ());
        }
        self.rows.insert(id, row);
    }

    pub(crate) fn remove(&mut self, id: &Text) -> Option<QueryRow> {
        let row = self.rows.remove(id)?;
        let names = if row.definition.is_template() {
            &mut self.templates
        } else {
            &mut self.names
        };
        names.remove(&folded(&row.definition.name));
        self.bound
            .remove(&(row.definition.session.as_str().into(), id.clone()));
        Some(row)
    }

    /// Returns whether another query or template has the same name.
    pub(crate) fn has_name(&self, definition: &QueryDefinition) -> bool {
        let names = if definition.is_template() {
            &self.templates
        } else {
            &self.names
        };
        names
            .get(&folded(&definition.name))
            .is_some_and(|id| **id != *definition.id)
    }
}
