//! The data of the registry in memory: instances with their checks, and the indexes. Pure: time is
//! an argument.
//!
//! Decides which write advances which index, by the rules of the API: a write without a change
//! advances none, and a service without instances has the index of the last removal. Keys,
//! sessions, config entries and events are in `store`. Used by `routes`, and by tests through
//! [`super::Registry::change`].

use std::collections::{BTreeMap, VecDeque};

use callboard_proto::api::agent::ServiceRequest;
use callboard_proto::api::check::CheckUpdate;
use callboard_proto::api::decode::{Unknown, from_slice};
use callboard_proto::api::event::UserEvent;
use callboard_proto::api::traffic::TrafficSummary;
use callboard_proto::api::valid::InvalidRequest;
use callboard_proto::check::{Check, SERVICE_MAINTENANCE, TTL_EXPIRED};
use callboard_proto::kv::KvEntry;
use callboard_proto::name::CheckId;
use callboard_proto::{CheckStatus, Index, Instance, Node, NodeName};
use serde_json::Value;
use tokio::time::Instant;

use super::rows::{Row, SessionState, is_ttl, maintenance, ttl};

/// The default node of instances and sessions.
pub const NODE: &str = "n1";

/// All data of the registry at one index.
#[derive(Debug, Clone)]
pub struct State {
    pub(super) index: u64,
    // By ID and node.
    pub(super) rows: BTreeMap<(String, String), Row>,
    // The index of each service with instances.
    services: BTreeMap<String, u64>,
    last_removal: u64,
    pub(super) beats: Vec<CheckUpdate>,
    pub(super) summaries: VecDeque<TrafficSummary>,
    pub(super) kv: BTreeMap<String, KvEntry>,
    pub(super) tombstones: BTreeMap<String, u64>,
    pub(super) kv_index: u64,
    // Until when a key cannot be locked.
    pub(super) lock_delays: BTreeMap<String, Instant>,
    pub(super) sessions: BTreeMap<String, SessionState>,
    pub(super) sessions_index: u64,
    pub(super) config: BTreeMap<(String, String), Value>,
    pub(super) config_index: u64,
    pub(super) events: VecDeque<UserEvent>,
    // Counts generated IDs. Not reset when data is lost, so that an ID is never reused.
    pub(super) ids_issued: u64,
}

impl Default for State {
    fn default() -> Self {
        Self {
            index: 1,
            rows: BTreeMap::new(),
            services: BTreeMap::new(),
            last_removal: 0,
            beats: Vec::new(),
            summaries: VecDeque::new(),
            kv: BTreeMap::new(),
            tombstones: BTreeMap::new(),
            kv_index: 0,
            lock_delays: BTreeMap::new(),
            sessions: BTreeMap::new(),
            sessions_index: 0,
            config: BTreeMap::new(),
            config_index: 0,
            events: VecDeque::new(),
            ids_issued: 0,
        }
    }
}

impl State {
    /// Returns the index of the last write.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Returns all instances by ID.
    pub fn instances(&self) -> impl Iterator<Item = &Row> {
        self.rows.values()
    }

    /// Returns the first instance with this ID.
    #[must_use]
    pub fn instance(&self, id: &str) -> Option<&Row> {
        self.rows
            .values()
            .find(|row| row.instance.id.as_str() == id)
    }

    /// Returns the received heartbeats in order.
    #[must_use]
    pub fn beats(&self) -> &[CheckUpdate] {
        &self.beats
    }

    /// Returns the last 1,000 traffic summaries in order. A client in memory sends them only with
    /// [`crate::ClientBuilder::report_traffic`].
    pub fn summaries(&self) -> impl Iterator<Item = &TrafficSummary> {
        self.summaries.iter()
    }

    /// Returns a key.
    #[must_use]
    pub fn key(&self, key: &str) -> Option<&KvEntry> {
        self.kv.get(key)
    }

    /// Returns the names of all keys in order.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.kv.values().map(|entry| &*entry.key)
    }

    pub(super) fn next_index(&mut self) -> u64 {
        self.index += 1;
        self.index
    }

    /// Adds a passing instance on 127.0.0.1.
    ///
    /// # Panics
    /// When the name or ID is invalid.
    pub fn add(&mut self, service: &str, id: &str, port: u16) {
        // The TTL is so long that a test needs no heartbeats.
        let check =
            format!(r#"{{"CheckID":"service:{id}","Name":"c","TTL":"24h","Status":"passing"}}"#);
        let request = ServiceRequest {
            id: id.into(),
            name: service.into(),
            address: "127.0.0.1".into(),
            port,
            check: from_slice(check.as_bytes(), Unknown::Refuse).ok(),
            ..ServiceRequest::default()
        };

        if let Err(error) = self.register(request, NODE, "127.0.0.1", Instant::now()) {
            panic!("cannot add {service} {id}: {error}");
        }
    }

    /// Registers an instance with its checks in the fake registry, or replaces the one with the
    /// same ID on `node`. `node_address` is the address of that node.
    pub(super) fn register(
        &mut self,
        request: ServiceRequest,
        node: &str,
        node_address: &str,
        now: Instant,
    ) -> Result<(), InvalidRequest> {
        let node_name = NodeName::parse(node).map_err(|error| InvalidRequest(error.to_string()))?;
        let (mut instance, checks) = request.validate(&node_name)?;
        let mut checks: Vec<Check> = checks.into_iter().map(|new| new.check).collect();
        for check in &mut checks {
            check.service = instance.service.clone();
            check.service_tags = instance.tags.clone();
        }

        // An identical registration only restarts the TTL. It advances no index, so it does not end
        // blocking queries.
        let key = (instance.id.to_string(), node_name.to_string());
        let ttl_deadline = ttl(&checks).map(|ttl| now + ttl);
        if let Some(existing) = self.rows.get_mut(&key)
            && is_same_registration(existing, &instance, &checks)
        {
            existing.ttl_deadline = ttl_deadline;
            return Ok(());
        }

        // A replaced instance keeps its `CreateIndex`, and only gets a new `ModifyIndex`.
        let replaced = self.rows.remove(&key);
        let index = self.next_index();
        instance.created = replaced
            .as_ref()
            .map_or(Index(index), |row| row.instance.created);
        instance.modified = Index(index);
        for check in &mut checks {
            check.created = instance.created;
            check.modified = Index(index);
        }

        // Service names are case-insensitive, so their indexes are stored by lower-case name.
        let service = instance.service.folded().to_string();
        let node = Node {
            name: node_name,
            address: node_address.into(),
            ..Node::default()
        };
        self.rows.insert(
            key,
            Row {
                node,
                instance,
                checks,
                ttl_deadline,
            },
        );

        // The replaced instance may have belonged to another service. Blocking queries for that
        // service must see its removal, so the indexes of both services advance.
        if let Some(old) = replaced {
            self.set_service_index(old.instance.service.folded().as_str(), index);
        }
        self.set_service_index(&service, index);
        Ok(())
    }

    /// Removes an instance; false when there was none.
    pub fn remove(&mut self, id: &str) -> bool {
        let Some(key) = self.rows.keys().find(|(row_id, _)| row_id == id).cloned() else {
            return false;
        };
        self.remove_at(&key)
    }

    pub(super) fn remove_at(&mut self, key: &(String, String)) -> bool {
        let Some(row) = self.rows.remove(key) else {
            return false;
        };
        let index = self.next_index();
        self.set_service_index(row.instance.service.folded().as_str(), index);
        true
    }

    /// Removes every instance in one write.
    pub fn remove_all(&mut self) {
        let index = self.next_index();
        self.rows.clear();
        self.services.clear();
        self.last_removal = index;
    }

    /// Changes an instance without its owner's knowledge; false when there is none.
    pub fn alter(&mut self, id: &str, change: impl FnOnce(&mut Row)) -> bool {
        let index = self.index + 1;
        let Some(row) = self
            .rows
            .values_mut()
            .find(|row| row.instance.id.as_str() == id)
        else {
            return false;
        };

        change(row);
        row.instance.modified = Index(index);
        let service = row.instance.service.folded().to_string();
        self.index = index;
        self.set_service_index(&service, index);
        true
    }

    /// Sets the status of an instance's first check; false when there is none.
    pub fn set_status(&mut self, id: &str, status: CheckStatus, output: &str) -> bool {
        let mut rows = self.rows.iter_mut();
        let Some((key, row)) = rows.find(|(_, row)| row.instance.id.as_str() == id) else {
            return false;
        };

        if let Some(check) = row.checks.first_mut() {
            check.status = status;
            check.output = output.into();
        }
        let key = key.clone();
        self.touch_row(&key);
        true
    }

    /// Applies a heartbeat; false when the check is unknown.
    pub(super) fn beat(
        &mut self,
        node: &str,
        check_id: &str,
        update: CheckUpdate,
        now: Instant,
    ) -> Result<bool, InvalidRequest> {
        let Ok(status) = update.status.parse::<CheckStatus>() else {
            let message = format!("Invalid check status: '{}'", update.status);
            return Err(InvalidRequest(message));
        };

        let mut rows_of_node = self.rows.iter_mut().filter(|((_, name), _)| name == node);
        let found = rows_of_node.find_map(|(key, row)| {
            let position = row
                .checks
                .iter()
                .position(|check| check.id.as_str() == check_id)?;
            Some((key.clone(), row, position))
        });
        let Some((key, row, position)) = found else {
            return Ok(false);
        };

        row.ttl_deadline = ttl(&row.checks).map(|ttl| now + ttl);
        let check = &mut row.checks[position];
        let is_new_status = check.status != status;
        check.status = status;
        check.output = update.output.as_str().into();
        self.beats.push(update);

        // New output alone advances no index, so heartbeats do not wake blocking queries.
        if is_new_status {
            self.touch_row(&key);
        }
        Ok(true)
    }

    /// Enables or disables maintenance mode for an instance; false when it is unknown.
    pub(super) fn set_maintenance(
        &mut self,
        key: &(String, String),
        enable: bool,
        reason: &str,
    ) -> bool {
        let Some(row) = self.rows.get_mut(key) else {
            return false;
        };

        let id = format!("{SERVICE_MAINTENANCE}{}", row.instance.id);
        let checks_before = row.checks.len();
        row.checks.retain(|check| check.id.as_str() != id);
        if enable && let Ok(check_id) = CheckId::parse(&id) {
            row.checks.push(maintenance(row, check_id, reason));
        }

        if enable || checks_before != row.checks.len() {
            self.touch_row(key);
        }
        true
    }

    /// Turns TTL checks without a timely heartbeat critical. Returns whether anything changed.
    pub(super) fn expire_beats(&mut self, now: Instant) -> bool {
        let keys: Vec<_> = self
            .rows
            .iter()
            .filter(|(_, row)| row.ttl_deadline.is_some_and(|deadline| deadline <= now))
            .map(|(key, _)| key.clone())
            .collect();

        for key in &keys {
            if let Some(row) = self.rows.get_mut(key) {
                row.ttl_deadline = None;
                if let Some(check) = row.checks.iter_mut().find(|check| is_ttl(check)) {
                    check.status = CheckStatus::Critical;
                    check.output = TTL_EXPIRED.into();
                }
            }
            self.touch_row(key);
        }
        !keys.is_empty()
    }

    /// Returns when the next heartbeat or session expires.
    pub(super) fn next_expiry(&self) -> Option<Instant> {
        let beats = self.rows.values().filter_map(|row| row.ttl_deadline);
        beats
            .chain(self.sessions.values().filter_map(|session| session.expires))
            .min()
    }

    /// Records a change of an instance's checks as a write with a new index.
    fn touch_row(&mut self, key: &(String, String)) {
        let index = self.next_index();
        let Some(row) = self.rows.get_mut(key) else {
            return;
        };
        for check in &mut row.checks {
            check.modified = Index(index);
        }
        let service = row.instance.service.folded().to_string();
        self.set_service_index(&service, index);
    }

    /// Records that a service changed at `index`. `service` is its name in lower case.
    fn set_service_index(&mut self, service: &str, index: u64) {
        let has_instances = self
            .instances()
            .any(|row| row.instance.service.folded().as_str() == service);
        if has_instances {
            self.services.insert(service.to_owned(), index);
        } else {
            self.services.remove(service);
            self.last_removal = index;
        }
    }

    /// Returns the index of a service's instances.
    pub(super) fn service_index(&self, service: &str) -> u64 {
        match self.services.get(&service.to_ascii_lowercase()) {
            Some(index) => *index,
            None if self.last_removal > 0 => self.last_removal,
            None => self.services_index(),
        }
    }

    pub(super) fn services_index(&self) -> u64 {
        self.services
            .values()
            .copied()
            .max()
            .unwrap_or(0)
            .max(self.last_removal)
    }

    /// Advances the index like writes of unrelated data.
    pub fn advance(&mut self, by: u64) {
        self.index += by;
    }

    /// Deletes everything, including the index, like a registry that lost its disk.
    pub fn lose_data(&mut self) {
        *self = Self {
            ids_issued: self.ids_issued,
            beats: std::mem::take(&mut self.beats),
            ..Self::default()
        };
    }

    /// Restores an earlier copy, including its index. All TTLs start again. The recorded heartbeats
    /// stay.
    pub(super) fn set_back(&mut self, copy: Self, now: Instant) {
        let ids_issued = self.ids_issued.max(copy.ids_issued);
        let beats = std::mem::take(&mut self.beats);
        *self = Self {
            ids_issued,
            beats,
            ..copy
        };

        for row in self.rows.values_mut() {
            row.ttl_deadline = ttl(&row.checks).map(|ttl| now + ttl);
        }
    }

    /// Keeps the data and restarts the index, like a registry restored from a backup.
    pub fn reset_index(&mut self) {
        self.index = 1;
        for index in self.services.values_mut() {
            *index = 1;
        }

        // An index of 0 means that there has been no such write, which stays true.
        self.last_removal = self.last_removal.min(1);
        self.kv_index = self.kv_index.min(1);
        self.tombstones.clear();
        self.sessions_index = self.sessions_index.min(1);
        self.config_index = self.config_index.min(1);

        for row in self.rows.values_mut() {
            row.instance.modified = Index(1);
            for check in &mut row.checks {
                check.modified = Index(1);
            }
        }
        for entry in self.kv.values_mut() {
            entry.modified = Index(1);
        }
    }
}

/// Whether a registration equals the stored one, apart from the output of its checks.
fn is_same_registration(stored: &Row, instance: &Instance, checks: &[Check]) -> bool {
    stored.instance.same_as(instance)
        && stored.checks.len() == checks.len()
        && stored.checks.iter().zip(checks).all(|(old, new)| {
            old.same_as(&Check {
                output: old.output.clone(),
                ..new.clone()
            })
        })
}
