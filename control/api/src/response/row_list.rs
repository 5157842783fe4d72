//! An encoded list that knows where its rows are, so that a change replaces only the changed ones.
//!
//! A blocking query gets all rows after each change. Copying those that stay costs far less than
//! finding them in the registry and encoding them.

use std::collections::BTreeMap;

use bytes::Bytes;

/// Rows by the keys that order them: each as JSON, or `None` if the list must not have it.
pub(crate) type RowChanges = BTreeMap<String, Option<Bytes>>;

/// A JSON list, in the order of the keys of its rows.
#[derive(Debug, Default)]
pub(crate) struct RowList {
    body: Bytes,
    /// The keys of all rows, one after the other. One text is copied faster than many.
    keys: String,
    lengths: Vec<RowLengths>,
}

#[derive(Debug, Clone, Copy)]
struct RowLengths {
    key_bytes: usize,
    json_bytes: usize,
}

impl RowList {
    pub(crate) fn body(&self) -> &Bytes {
        &self.body
    }

    /// The memory that it takes besides its body, in bytes.
    pub(crate) fn overhead(&self) -> usize {
        self.keys.len() + size_of_val(&*self.lengths)
    }

    /// The list after some changes. They are freed as they are copied, because they may be many.
    pub(crate) fn with(&self, changes: RowChanges) -> RowList {
        let mut next = Builder::with_room_for(self, &changes);
        let mut present = self.rows().peekable();
        for (key, json) in changes {
            while let Some((kept, json)) = present.next_if(|(other, _)| *other < &*key) {
                next.push(kept, json);
            }
            // The former row is replaced or removed.
            present.next_if(|(other, _)| *other == key);
            if let Some(json) = json {
                next.push(&key, &json);
            }
        }

        for (kept, json) in present {
            next.push(kept, json);
        }
        next.finish()
    }

    /// Each row with its key.
    fn rows(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let mut keys = &*self.keys;
        let mut body = &*self.body;
        self.lengths.iter().map(move |lengths| {
            let (key, json);
            (key, keys) = keys.split_at(lengths.key_bytes);
            // A bracket or a comma precedes each row.
            (json, body) = body[1..].split_at(lengths.json_bytes);
            (key, json)
        })
    }
}

struct Builder {
    body: Vec<u8>,
    keys: String,
    lengths: Vec<RowLengths>,
}

impl Builder {
    fn with_room_for(list: &RowList, changes: &RowChanges) -> Builder {
        let json_bytes: usize = changes.values().flatten().map(|json| json.len() + 1).sum();
        let key_bytes: usize = changes.keys().map(String::len).sum();
        let mut body = Vec::with_capacity(list.body.len() + json_bytes + 2);
        body.push(b'[');
        Builder {
            body,
            keys: String::with_capacity(list.keys.len() + key_bytes),
            lengths: Vec::with_capacity(list.lengths.len() + changes.len()),
        }
    }

    fn push(&mut self, key: &str, json: &[u8]) {
        if !self.lengths.is_empty() {
            self.body.push(b',');
        }
        self.body.extend_from_slice(json);
        self.keys.push_str(key);
        self.lengths.push(RowLengths {
            key_bytes: key.len(),
            json_bytes: json.len(),
        });
    }

    fn finish(mut self) -> RowList {
        self.body.push(b']');
        RowList {
            body: self.body.into(),
            keys: self.keys,
            lengths: self.lengths,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_list_equals_one_that_is_encoded_anew() {
        let mut random = fastrand::Rng::with_seed(7);
        let mut expected = BTreeMap::new();
        let mut list = RowList::default();
        for _ in 0..2000 {
            let mut changes = RowChanges::new();
            for _ in 0..random.usize(..4) {
                let key = "é".repeat(random.usize(..6));
                let row = random.bool().then(|| random.u32(..) >> random.u32(..32));
                changes.insert(key.clone(), row.map(|row| row.to_string().into()));
                expected.insert(key, row);
            }

            list = list.with(changes);
            let rows: Vec<&u32> = expected.values().flatten().collect();
            assert_eq!(list.body(), &serde_json::to_vec(&rows).unwrap());
        }
    }
}
