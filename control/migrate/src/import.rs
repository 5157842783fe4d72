//! Copies a registry once: finds the differences, writes what it can, and compares again.

use std::collections::{BTreeMap, BTreeSet};

use callboard_proto::acl::RuleSet;
use callboard_proto::bridge::Phase;
use callboard_proto::check::SERF_HEALTH;
use callboard_registry::BridgeCommand;
use serde_json::{Value, json};

use crate::access::{AccessReader, Rights, match_tokens, rights};
use crate::document::{Change, Refused, RegistryContents, Row, RowId, RowKind, comparable};
use crate::error::Error;
use crate::json::{pruned, text, without};
use crate::keys::{KEYS_PER_PIECE, KeyValue, Keys, Values};
use crate::ledger::{ABSENT, Entry, Ledger, Part};
use crate::remote::Remote;
use crate::write::Writer;
use crate::{defaults, hosts, read, row};

/// The largest row other than a key that a registry takes, as JSON, in bytes.
const ROW_MAX: usize = 512 << 10;

/// What is imported.
#[derive(Debug)]
pub enum Source {
    /// A running cluster. Its values pass through memory in pieces.
    Cluster(Remote),
    /// The file of an export.
    Document(RegistryContents),
}

enum SourceKeys {
    Cluster(Remote, Keys),
    Document(Values),
}

impl SourceKeys {
    fn marks(&self) -> BTreeMap<&String, u64> {
        match self {
            SourceKeys::Cluster(_, keys) => {
                keys.names().map(|name| (name, keys.mark(name))).collect()
            }
            SourceKeys::Document(values) => values
                .iter()
                .map(|(name, value)| (name, value.mark()))
                .collect(),
        }
    }

    fn size(&self, name: &str) -> usize {
        match self {
            SourceKeys::Cluster(_, keys) => keys.size(name),
            SourceKeys::Document(values) => values.get(name).map_or(0, KeyValue::size),
        }
    }

    async fn take(&mut self, names: &[String]) -> Result<Values, Error> {
        match self {
            SourceKeys::Cluster(remote, keys) => keys.fetch(remote, names).await,
            SourceKeys::Document(values) => Ok(names
                .iter()
                .filter_map(|name| values.remove_entry(name))
                .collect()),
        }
    }
}

impl Source {
    /// Reads everything but the values of keys, and notes what the `target` would lose.
    async fn read(
        self,
        prefix: &str,
        target: &Remote,
    ) -> Result<(RegistryContents, SourceKeys), Error> {
        match self {
            Source::Cluster(remote) => {
                let mut keys = Keys::default();
                keys.scan(&remote, prefix).await?;
                let mut contents = read::objects(&remote, &mut AccessReader::new(&remote)).await?;
                read::note_omissions(&keys, &mut contents);
                note_other_settings(&remote, target, &mut contents).await?;
                Ok((contents, SourceKeys::Cluster(remote, keys)))
            }

            Source::Document(mut contents) => {
                let mut values = Values::new();
                for (name, value) in contents.take_keys(prefix) {
                    let value = serde_json::from_value(
                        pruned(&value.unpack()).unwrap_or_else(|| json!({})),
                    );
                    let value =
                        value.map_err(|error| Error::Settings(format!("key {name}: {error}")))?;
                    values.insert(name, value);
                }
                Ok((contents, SourceKeys::Document(values)))
            }
        }
    }
}

/// Notes the settings of the source that no row carries, and in which the target differs.
async fn note_other_settings(
    source: &Remote,
    target: &Remote,
    contents: &mut RegistryContents,
) -> Result<(), Error> {
    match defaults::widening(source, target).await {
        Ok(None) => {}
        Ok(Some(setting)) => {
            contents.lose(format!("{setting} = deny: the target allows by default"));
        }
        Err(error) if error.is_denial() => contents.leave(format!("the default policy: {error}")),
        Err(error) => return Err(error),
    }

    if let Some(note) = defaults::unlinked_datacenters(source, target).await? {
        contents.leave(note);
    }
    Ok(())
}

/// An import.
#[expect(missing_debug_implementations, reason = "it holds secrets")]
pub struct Import<'a> {
    remote: &'a Remote,
    access: AccessReader<'a>,
    source_keys: SourceKeys,
    target: RegistryContents,
    target_keys: Keys,
    objects_due: Vec<(Change, Row)>,
    keys_due: Vec<String>,
    /// What is imported, without the keys.
    pub source: RegistryContents,
    /// How each row differed from the target.
    pub differences: Vec<(Change, RowId)>,
    /// The rows that the target does not accept.
    pub refused: Refused,
    /// The rows whose copies differ, and how.
    pub changed: BTreeMap<RowId, String>,
}

impl<'a> Import<'a> {
    /// Plans an import: compares `source` with the target cluster `remote`, and notes what must be
    /// written and what cannot be. Writes nothing. Only the keys under `prefix` count.
    ///
    /// # Errors
    /// When a read fails.
    pub async fn plan(source: Source, remote: &'a Remote, prefix: &str) -> Result<Self, Error> {
        let (source, source_keys) = source.read(prefix, remote).await?;
        let mut access = AccessReader::new(remote);
        let target = read_target(remote, &mut access, &source).await?;
        // An agent in the target keeps the row of its node, so the source's row is left out.
        let source = source.without_nodes(&target.agents);

        // An import deletes nothing, except the check that says that a living host is dead.
        let mut objects_due = source.differences(&target);
        let differences = objects_due
            .iter()
            .map(|(change, row)| (*change, row.id()))
            .collect();
        objects_due.retain(|(change, row)| match change {
            Change::Added | Change::Changed => true,
            Change::Same => false,
            Change::Extra => marks_revived_host(row, &source),
        });

        // What is sure to fail is reported with the plan, and not tried.
        let refused: Refused = objects_due
            .iter()
            .filter_map(|(_, row)| Some((row.id(), obstacle(row, &target)?)))
            .collect();
        objects_due.retain(|(_, row)| !refused.contains_key(&row.id()));

        let mut import = Self {
            remote,
            access,
            source_keys,
            target,
            target_keys: Keys::default(),
            objects_due,
            keys_due: Vec::new(),
            source,
            differences,
            refused,
            changed: BTreeMap::new(),
        };
        import.target_keys.scan(remote, prefix).await?;
        import.plan_keys();
        Ok(import)
    }

    /// Compares the keys by their marks. One that is locked in the target is not overwritten.
    fn plan_keys(&mut self) {
        let marks = self.source_keys.marks();
        for (name, mark) in &marks {
            let change = match self.target_keys.mark(name) {
                ABSENT => Change::Added,
                known if known == *mark => Change::Same,
                _ => Change::Changed,
            };
            self.differences.push((change, RowId::key(name)));
            match self.target_keys.holder(name) {
                _ if change == Change::Same => {}
                Some(id) => {
                    self.refused.insert(
                        RowId::key(name),
                        format!("locked in the target by session {id}"),
                    );
                }
                None => self.keys_due.push((*name).clone()),
            }
        }

        let extra = self
            .target_keys
            .names()
            .filter(|name| !marks.contains_key(name));
        self.differences
            .extend(extra.map(|name| (Change::Extra, RowId::key(name))));
    }

    /// The number of rows to write.
    #[must_use]
    pub fn due(&self) -> usize {
        self.objects_due.len() + self.keys_due.len()
    }

    /// The keys to write, each with the size of its value in bytes.
    #[must_use]
    pub fn key_sizes(&self) -> Vec<(&str, usize)> {
        let names = self.keys_due.iter().map(String::as_str);
        names
            .map(|name| (name, self.source_keys.size(name)))
            .collect()
    }

    /// A row to write, other than a key, that fits into no request.
    #[must_use]
    pub fn oversized(&self) -> Option<RowId> {
        let mut rows = self.objects_due.iter().map(|(_, row)| row);
        rows.find(|row| row.value.size() > ROW_MAX).map(Row::id)
    }

    /// The number of things that the source has and that cannot be copied.
    #[must_use]
    pub fn lost(&self) -> usize {
        self.source.lost.len()
    }

    /// Writes the planned rows to the target, reads them back to find those that it stored
    /// differently, and returns how many it accepted. `progress` gets the number of rows of each
    /// step.
    ///
    /// # Errors
    /// When a cluster stops responding.
    pub async fn write(&mut self, mut progress: impl FnMut(usize)) -> Result<usize, Error> {
        // The ledger tells a later bridge which rights came from Consul. It is written first, in
        // case the import is interrupted, and again at the end with what the target has stored.
        self.record(&self.source).await?;
        let mut refused = Writer::new(self.remote, &self.target)
            .apply(&self.objects_due)
            .await?;
        let mut tried = self.objects_due.len();
        progress(tried);

        // Keys are read and written in pieces, and each piece is read back.
        for names in self.keys_due.chunks(KEYS_PER_PIECE) {
            let values = self.source_keys.take(names).await?;
            refused.extend(
                self.target_keys
                    .write(self.remote, &Vec::from_iter(values.keys()), &values)
                    .await?,
            );
            let changed = values
                .iter()
                .filter(|(name, value)| self.target_keys.mark(name) != value.mark());
            self.changed
                .extend(changed.map(|(name, _)| {
                    (RowId::key(name), "the target has another value".to_owned())
                }));
            tried += values.len();
            progress(names.len());
        }
        let written = tried - refused.len();
        self.refused.extend(refused);

        // A registry may accept a row and store it in another form.
        let result = read_target(self.remote, &mut self.access, &self.source).await?;
        for (change, row) in self.source.differences(&result) {
            self.changed
                .extend(deviation(change, &row, &result).map(|how| (row.id(), how)));
        }
        self.changed
            .retain(|row, _| !self.refused.contains_key(row));

        self.record(&result).await?;
        // After an aborted migration the target refuses locks; an import is a new start.
        self.forget_abort().await?;
        Ok(written)
    }

    /// After an abort, the target refuses locks. An import is a new attempt to use it.
    async fn forget_abort(&self) -> Result<(), Error> {
        if !self.remote.is_callboard().await? {
            return Ok(());
        }
        let board = match row::board(self.remote).await {
            // The refusal of a lock names `bridge reset` then.
            Err(error) if error.is_denial() => return Ok(()),
            board => board?,
        };

        let phase = board.state.as_ref().map(|state| state.phase);
        if phase == Some(Phase::GivenUp) && !board.is_connected() && !board.is_in_keys {
            row::change(self.remote, BridgeCommand::Forget).await?;
        }
        Ok(())
    }

    /// Records in the target's ledger which ACL objects and intentions this import takes from
    /// Consul, so that a later bridge removes those that Consul has revoked since. `copy` has the
    /// rows as the target stores them, or is expected to.
    async fn record(&self, copy: &RegistryContents) -> Result<(), Error> {
        let granting = self
            .differences
            .iter()
            .filter(|(change, row)| *change != Change::Extra && row.grants());
        let granting: Vec<&RowId> = granting.map(|(_, row)| row).collect();

        // A file may be a backup of the target itself, whose rights Consul never had.
        let SourceKeys::Cluster(source, _) = &self.source_keys else {
            return Ok(());
        };
        // Only rights from Consul concern a bridge, and only a management token may write its row.
        if granting.is_empty()
            || source.is_callboard().await?
            || !self.remote.is_callboard().await?
            || matches!(rights(self.remote).await?, Rights::Limited)
        {
            return Ok(());
        }

        // Once a move has begun, the ledger belongs to its bridge.
        let state = row::board(self.remote).await?.state;
        if state.is_some_and(|state| state.phase != Phase::GivenUp || state.consul.is_some()) {
            return Ok(());
        }

        row::open(self.remote).await?;

        // Each part has its own ledger. The rows are entered as if a bridge had copied them.
        for part in [Part::Access, Part::Rules] {
            let mut ledger = Ledger::load(self.remote, part).await?;
            for row in granting
                .iter()
                .filter(|row| row.noun.is_acl() == (part == Part::Access))
            {
                ledger.set(
                    row,
                    Some(Entry::Synced([self.source.mark(row), copy.mark(row)])),
                );
            }
            ledger.save(self.remote).await?;
        }
        Ok(())
    }
}

/// Reads the target, in the form in which it can be compared with this source.
async fn read_target(
    remote: &Remote,
    access: &mut AccessReader<'_>,
    source: &RegistryContents,
) -> Result<RegistryContents, Error> {
    let mut target = read::objects(remote, access).await?;
    access.confirm_secrets(&mut target, source).await?;
    match_tokens(source, &mut target);

    // A secret that the source hides cannot be compared.
    for (id, token) in target.of(RowKind::Token) {
        if source
            .get(RowKind::Token, &id)
            .is_some_and(|token| token["SecretID"].is_null())
        {
            target.put(RowKind::Token, id, without(token, &["SecretID"]));
        }
    }

    for (id, query) in target.of(RowKind::Query) {
        // A stored export may identify a query without a name by its service.
        let name = format!("({})", query["Service"]);
        if query["Name"].is_null() && source.get(RowKind::Query, &name).is_some() {
            target.remove(RowKind::Query, &id);
            target.put(RowKind::Query, name, query);
        }
    }
    Ok(target)
}

/// Whether a row that only the target has says that a host of the source is dead.
fn marks_revived_host(row: &Row, source: &RegistryContents) -> bool {
    row.noun == RowKind::Check
        && row.value.unpack()["CheckID"] == SERF_HEALTH
        && source.get(RowKind::Node, &hosts::place(row).0).is_some()
}

/// Why a row cannot be written, as far as that is known without trying.
fn obstacle(row: &Row, target: &RegistryContents) -> Option<String> {
    match row.noun {
        noun if noun.is_acl() && !target.has_acl => Some(
            "access control is disabled in the target, or the token may not read it".to_owned(),
        ),
        RowKind::Policy => RuleSet::read_known(&text(&row.value.unpack(), "Rules"))
            .err()
            .map(|error| error.to_string()),
        _ => None,
    }
}

/// How the copy of a row differs from it. Values are not shown, because they may be secrets.
fn deviation(change: Change, row: &Row, result: &RegistryContents) -> Option<String> {
    let Some(copy) = result.get(row.noun, &row.name) else {
        return Some("missing in the target".to_owned());
    };
    let value = row.value.unpack();
    if change == Change::Changed {
        let both = [value, copy].map(|value| comparable(row.noun, value).unwrap_or_default());
        let fields = both
            .iter()
            .filter_map(Value::as_object)
            .flat_map(|fields| fields.keys().map(String::as_str));
        let fields: BTreeSet<&str> = fields
            .filter(|field| both[0][field] != both[1][field])
            .collect();
        return Some(format!(
            "the target has other values of {}",
            Vec::from_iter(fields).join(", ")
        ));
    }

    // The contents are equal. An id is not compared with them, but clients may refer to it.
    let keeps_id = row.noun.has_id() && row.noun != RowKind::BindingRule && !value["ID"].is_null();
    (keeps_id && value["ID"] != copy["ID"])
        .then(|| format!("its id is {} instead of {}", copy["ID"], value["ID"]))
}
