//! The details of all rows of one message, as its appendix has them.

use std::collections::VecDeque;
use std::sync::Arc;

use callboard_proto::NodeName;
use callboard_proto::condition::Condition;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::detailed::{Fields, Row};
use super::details::{CheckDetails, InstanceDetails, ReleaseDetails};
use crate::appendix;

/// Details by the kind of row, in the order of the rows in their message.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DetailList {
    #[serde(skip_serializing_if = "VecDeque::is_empty")]
    instances: VecDeque<InstanceDetails>,
    #[serde(skip_serializing_if = "VecDeque::is_empty")]
    checks: VecDeque<CheckDetails>,
    /// For the updates of checks.
    #[serde(skip_serializing_if = "VecDeque::is_empty")]
    conditions: VecDeque<Option<Condition>>,
    #[serde(skip_serializing_if = "VecDeque::is_empty")]
    releases: VecDeque<ReleaseDetails>,
}

/// A message, or a part of one, that contains rows. Which rows the first two methods visit, and in
/// which order, is part of its format.
pub trait HasRows {
    /// Adds the details of its rows to the end of a list.
    fn list_details(&self, list: &mut DetailList);

    /// Gives its rows the details at the beginning of a list. Without any, the rows keep what their
    /// texts say.
    fn take_details(&mut self, list: &mut DetailList);

    /// Writes the details after the encoded message, if it has rows.
    fn append_details(&self, encoded: &mut Vec<u8>) {
        let mut list = DetailList::default();
        self.list_details(&mut list);
        if list != DetailList::default() {
            appendix::append(encoded, &list);
        }
    }

    /// Reads the details from the bytes that follow the message, and returns those after them.
    fn read_details<'a>(&mut self, rest: &'a [u8]) -> &'a [u8] {
        let (list, rest) = appendix::take(rest);
        if let Some(mut list) = list {
            self.take_details(&mut list);
        }
        rest
    }
}

impl HasRows for InstanceDetails {
    fn list_details(&self, list: &mut DetailList) {
        list.instances.push_back(self.clone());
    }

    fn take_details(&mut self, list: &mut DetailList) {
        if let Some(mut details) = list.instances.pop_front() {
            details.keeper = self.keeper;
            *self = details;
        }
    }
}

impl HasRows for CheckDetails {
    fn list_details(&self, list: &mut DetailList) {
        list.checks.push_back(self.clone());
    }

    fn take_details(&mut self, list: &mut DetailList) {
        if let Some(mut details) = list.checks.pop_front() {
            details.keeper = self.keeper;
            details.reader = self.reader.take();
            *self = details;
        }
    }
}

impl<F: Fields<Details: HasRows>> HasRows for Row<F> {
    fn list_details(&self, list: &mut DetailList) {
        self.details.list_details(list);
    }

    fn take_details(&mut self, list: &mut DetailList) {
        self.details.take_details(list);
    }
}

impl HasRows for Option<Condition> {
    fn list_details(&self, list: &mut DetailList) {
        list.conditions.push_back(*self);
    }

    fn take_details(&mut self, list: &mut DetailList) {
        if let Some(details) = list.conditions.pop_front() {
            *self = details;
        }
    }
}

impl HasRows for ReleaseDetails {
    fn list_details(&self, list: &mut DetailList) {
        list.releases.push_back(self.clone());
    }

    fn take_details(&mut self, list: &mut DetailList) {
        *self = list.releases.pop_front().unwrap_or_default();
    }
}

impl<T: HasRows> HasRows for Vec<T> {
    fn list_details(&self, list: &mut DetailList) {
        self.as_slice().list_details(list);
    }

    fn take_details(&mut self, list: &mut DetailList) {
        self.as_mut_slice().take_details(list);
    }
}

impl<T: HasRows> HasRows for [T] {
    fn list_details(&self, list: &mut DetailList) {
        for rows in self {
            rows.list_details(list);
        }
    }

    fn take_details(&mut self, list: &mut DetailList) {
        for rows in self {
            rows.take_details(list);
        }
    }
}

impl<T: HasRows> HasRows for Option<T> {
    fn list_details(&self, list: &mut DetailList) {
        if let Some(rows) = self {
            rows.list_details(list);
        }
    }

    fn take_details(&mut self, list: &mut DetailList) {
        if let Some(rows) = self {
            rows.take_details(list);
        }
    }
}

impl<T: HasRows> HasRows for (NodeName, T) {
    fn list_details(&self, list: &mut DetailList) {
        self.1.list_details(list);
    }

    fn take_details(&mut self, list: &mut DetailList) {
        self.1.take_details(list);
    }
}

impl<T: HasRows + Clone> HasRows for Arc<T> {
    fn list_details(&self, list: &mut DetailList) {
        T::list_details(self, list);
    }

    fn take_details(&mut self, list: &mut DetailList) {
        // A row that was just decoded is not shared, so this copies nothing.
        Arc::make_mut(self).take_details(list);
    }
}

impl<K: Ord + Clone, T: HasRows + Clone> HasRows for OrdMap<K, T> {
    fn list_details(&self, list: &mut DetailList) {
        for rows in self.values() {
            rows.list_details(list);
        }
    }

    fn take_details(&mut self, list: &mut DetailList) {
        let keys: Vec<K> = self.keys().cloned().collect();
        for key in keys {
            self[&key].take_details(list);
        }
    }
}
