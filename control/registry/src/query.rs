//! Writes prepared queries, and resolves their names.
//!
//! A query is stored as the JSON that was accepted, and parsed once. Names are unique without
//! regard to case. The name of a template is a prefix; the longest matching prefix applies, unless
//! a query has the exact name. A query may be bound to a session, whose end deletes it. Queries are
//! executed elsewhere.

use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::prepared::{InvalidQuery, QueryDefinition, uuid_form};
use callboard_proto::text::Text;

use crate::command::{Outcome, QueryCommand, Refusal};
use crate::ensure::ensure;
use crate::state::{Change, Registry};
use crate::table::{QueryRow, folded};
use crate::topic::Topic;

/// The query for a name.
#[derive(Debug)]
pub struct Resolved<'a> {
    /// The matching row.
    pub row: &'a QueryRow,
    /// The query to execute.
    pub query: Arc<QueryDefinition>,
}

impl Registry {
    /// Creates, updates or deletes a prepared query.
    pub(crate) fn apply_query(
        &mut self,
        command: QueryCommand,
        change: &mut Change<'_>,
    ) -> Outcome {
        let (body, is_new) = match command {
            QueryCommand::Create(body) => (body, true),
            QueryCommand::Update(body) => (body, false),
            QueryCommand::Delete(id) => return self.delete_query(&id, change),
        };
        let row = match QueryRow::read(body, change.at, change.at) {
            Ok(row) => row,
            Err(reason) => return Outcome::Refused(Refusal::Query(reason)),
        };

        let definition = row.definition.clone();
        let known = self.queries.rows.get(&*definition.id);
        let refuse = |refusal| Outcome::Refused(refusal);
        // A creation needs an unused id, and an update a known one.
        if known.is_none() != is_new {
            return refuse(if is_new {
                Refusal::Query(format!("query ID {:?} exists already", definition.id))
            } else {
                Refusal::UnknownQuery
            });
        }
        if known.is_some_and(|known| known.body == row.body) {
            return Outcome::Done;
        }

        if !definition.session.is_empty() && !self.sessions.contains_key(&*definition.session) {
            return refuse(Refusal::InvalidSession(definition.session.as_str().into()));
        }

        // A query is run by its name or its id, so a name must differ from all of both.
        let name = &definition.name;
        if self.queries.has_name(&definition) {
            return refuse(Refusal::Query(format!(
                "query name {name:?} aliases an existing query name"
            )));
        }
        if uuid_form(name).is_some_and(|id| self.queries.rows.contains_key(&*id)) {
            return refuse(Refusal::Query(format!(
                "query name {name:?} aliases an existing query ID"
            )));
        }

        let created = known.map_or(change.at, |known| known.created);
        self.queries.insert(QueryRow { created, ..row });
        self.queries.changed = change.touch(Topic::Queries);
        Outcome::Done
    }

    fn delete_query(&mut self, id: &Text, change: &mut Change<'_>) -> Outcome {
        if self.queries.remove(id).is_none() {
            return Outcome::Refused(Refusal::UnknownQuery);
        }
        self.queries.changed = change.touch(Topic::Queries);
        Outcome::Done
    }

    /// Removes the queries bound to a session.
    pub(crate) fn end_queries_of(&mut self, session: &Text, change: &mut Change<'_>) {
        let bound = self
            .queries
            .bound
            .range((session.clone(), Text::default())..);
        let bound = bound
            .take_while(|((other, _), ())| other == session)
            .map(|((_, id), ())| id.clone());
        for id in bound.collect::<Vec<_>>() {
            self.delete_query(&id, change);
        }
    }
}

impl Registry {
    /// Returns a query.
    #[must_use]
    pub fn query(&self, id: &str) -> Option<&QueryRow> {
        self.queries.rows.get(id)
    }

    /// All queries, by id.
    pub fn queries(&self) -> impl Iterator<Item = &QueryRow> {
        self.queries.rows.values()
    }

    /// The index of the last change or removal of any query.
    #[must_use]
    pub fn queries_index(&self) -> Index {
        self.queries.changed
    }

    /// Finds the prepared query for an id or a name. If only a template matches the name, it is
    /// rendered for that name.
    ///
    /// # Errors
    /// When a template is requested by its id, or cannot be rendered for this name.
    pub fn resolve_query(&self, id_or_name: &str) -> Result<Option<Resolved<'_>>, InvalidQuery> {
        // A template is rendered from the name that was asked for, which an id does not give.
        if let Some(row) = uuid_form(id_or_name).and_then(|id| self.queries.rows.get(&*id)) {
            if row.definition.is_template() {
                let text = "prepared query templates can only be resolved up by name, not by ID";
                return Err(InvalidQuery(text.to_owned()));
            }
            return Ok(Some(Resolved {
                row,
                query: row.definition.clone(),
            }));
        }

        let name = folded(id_or_name);
        let row_with_id = |id: &Text| self.queries.rows.get(id);
        if let Some(row) = self.queries.names.get(&name).and_then(row_with_id) {
            return Ok(Some(Resolved {
                row,
                query: row.definition.clone(),
            }));
        }

        // Otherwise the template with the longest matching prefix applies.
        let prefix_lengths = (0..=name.len())
            .rev()
            .filter(|length| name.is_char_boundary(*length));
        let Some(row) = prefix_lengths
            .filter_map(|length| self.queries.templates.get(&name[..length]))
            .find_map(row_with_id)
        else {
            return Ok(None);
        };
        let query = row.pattern.render(&row.definition, id_or_name)?;
        Ok(Some(Resolved {
            row,
            query: Arc::new(query),
        }))
    }

    /// Every query has the right key, and its session exists.
    pub(crate) fn verify_queries(&self) -> Result<(), String> {
        let table = &self.queries;
        ensure!(table.changed <= self.index, "queries are past the index");

        let mut named = 0;
        let mut bound = 0;
        for (id, row) in &table.rows {
            let definition = &row.definition;
            ensure!(
                **id == *definition.id,
                "query {} stands under {id}",
                definition.id
            );
            ensure!(
                row.modified <= table.changed,
                "query {id} is newer than its table"
            );
            let names = if definition.is_template() {
                &table.templates
            } else {
                &table.names
            };

            // A template may have the empty name, which is a prefix of every other; a query without
            // a name is found by its id only.
            if definition.is_template() || !definition.name.is_empty() {
                named += 1;
                let found = names.get(&folded(&definition.name));
                ensure!(found == Some(id), "query {id} is missing under its name");
            }
            if !definition.session.is_empty() {
                bound += 1;
                let lives = self.sessions.contains_key(&*definition.session);
                ensure!(lives, "query {id} is bound to no session");
            }
        }

        // Every query was found above, so equal counts rule out any further entry.
        ensure!(
            named == table.names.len() + table.templates.len(),
            "a name of no query"
        );
        ensure!(bound == table.bound.len(), "a session is bound to no query");
        Ok(())
    }
}
