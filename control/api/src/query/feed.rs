//! The changes of the response to one query, as lines that all its streams share.
//!
//! The first stream that wakes after a change compares the rows with those of the last line and
//! encodes the difference. The other streams reuse the line. Rows are compared by version, and only
//! the changed ones if the query knows them, so a change costs little even if the response is long.

use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasherDefault;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use callboard_cluster::acl::{Access, MissingPermission};
use callboard_proto::Index;
use callboard_registry::Registry;
use parking_lot::Mutex;
use tokio::sync::RwLock;
use twox_hash::XxHash3_64;

use crate::query::{Answer, Query};
use crate::response::cache::{ResponseCache, SharedResponse, StateVersion};
use crate::response::long_work::LongWork;

/// The maximum number of lines that wait for slow readers, and their size in bytes. A reader that
/// is further behind gets the whole response.
const LINES_MAX: usize = 256;
const BYTES_MAX: usize = 1 << 20;

type ByText<T> = HashMap<Box<str>, T, BuildHasherDefault<XxHash3_64>>;

/// The feeds that have readers, by query and permissions.
#[derive(Default)]
pub(crate) struct ChangeFeeds {
    feeds: Arc<Mutex<ByText<Weak<Feed>>>>,
    /// The first lines of streams. They are rarely read again, and so must not take the room of the
    /// responses to blocking queries.
    pub(crate) whole_lines: ResponseCache,
}

impl ChangeFeeds {
    pub(crate) fn get(&self, name: &str) -> Arc<Feed> {
        let mut feeds = self.feeds.lock();
        if let Some(feed) = feeds.get(name).and_then(Weak::upgrade) {
            return feed;
        }
        let feed = Arc::new(Feed {
            name: name.into(),
            feeds: Arc::downgrade(&self.feeds),
            shared: RwLock::default(),
        });
        feeds.insert(name.into(), Arc::downgrade(&feed));
        feed
    }
}

/// The changes of one response.
pub(crate) struct Feed {
    name: Box<str>,
    feeds: Weak<Mutex<ByText<Weak<Feed>>>>,
    /// Streams that wait for a long comparison occupy no thread.
    shared: RwLock<Changes>,
}

impl Drop for Feed {
    fn drop(&mut self) {
        let Some(feeds) = self.feeds.upgrade() else {
            return;
        };
        let mut feeds = feeds.lock();
        // A newer feed may already be stored under this key.
        if feeds
            .get(&self.name)
            .is_some_and(|feed| feed.strong_count() == 0)
        {
            feeds.remove(&self.name);
        }
    }
}

/// How many lines of a feed a reader has; none at first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Position(Option<u64>);

#[derive(Default)]
struct Changes {
    /// The state that the lines lead to.
    age: Option<StateVersion>,
    /// The index of the whole registry when the rows were last known to be current.
    checked: AtomicU64,
    rows: ByText<Row>,
    /// Increases with each comparison; rows that were not seen in the last one are gone.
    round: u64,
    /// The last response, if the query has no rows.
    last: Option<Bytes>,
    /// The permission for lack of which rows are left out. Whole responses name it.
    left_out: Option<MissingPermission>,
    lines: VecDeque<Bytes>,
    /// How many lines were dropped, and the size of the others.
    dropped: u64,
    bytes: usize,
}

struct Row {
    version: u64,
    round: u64,
    /// Whether the response contains the row.
    is_shown: bool,
}

impl Feed {
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the lines after a position and the new position, if another stream has made them all.
    /// `registry` returns the present state.
    pub(crate) async fn read_made(
        &self,
        position: Position,
        registry: impl FnOnce() -> Arc<Registry>,
        query: &Query,
    ) -> Option<(Vec<Bytes>, Position)> {
        let changes = self.shared.read().await;
        let registry = registry();
        if changes.age != Some(query.age(&registry)) {
            return None;
        }

        changes.checked.store(registry.index().0, Ordering::Relaxed);
        Some((changes.lines_after(position)?, changes.end()))
    }

    /// Returns the lines that a change stream at `position` has not sent yet, and its new position.
    /// Unlike [`Self::read_made`], it first brings the feed up to the present state, which
    /// `registry` returns.
    ///
    /// Whole responses are shared through the bounded cache `whole_lines`. If every feed kept its own,
    /// they together would hold the catalog once more, as JSON.
    pub(crate) async fn read(
        &self,
        position: Position,
        registry: impl FnOnce() -> Arc<Registry>,
        query: &Query,
        access: &Access,
        whole_lines: &ResponseCache,
        long_work: &LongWork,
    ) -> (Vec<Bytes>, Position) {
        let mut changes = self.shared.write().await;
        // Read within the lock, so that the states follow one another.
        let registry = registry();
        let age = query.age(&registry);
        let encoded = if changes.age == Some(age) {
            None
        } else {
            // Only a first state is encoded as a whole. A change must not wait for other readers.
            let is_first = changes.age.is_none();
            let advance = || {
                let encoded = changes.advance(age, &registry, query, access);
                changes.note_left_out(access.missing());
                encoded
            };
            if is_first {
                let size = query.size_if_large(&registry);
                long_work.encode(size, advance).await
            } else {
                long_work.run_if(query.is_large(&registry), advance).await
            }
        };
        changes.checked.store(registry.index().0, Ordering::Relaxed);
        if let Some(lines) = changes.lines_after(position) {
            return (lines, changes.end());
        }

        // The reader is new, or its lines have been dropped: it gets the whole response.
        let is_encoded = encoded.is_some();
        let line = || {
            let body = encoded.or_else(|| changes.last.clone());
            let body = body.unwrap_or_else(|| whole_answer(query, &registry, access));
            SharedResponse {
                body: whole_line(age, &body, changes.left_out),
                left_out: changes.left_out,
                ..SharedResponse::default()
            }
        };
        let whole = async {
            // Rows that are encoded have had their turn, and would wait uncounted.
            if is_encoded {
                long_work.run_if(query.is_large(&registry), line).await
            } else {
                long_work.encode(query.size_if_large(&registry), line).await
            }
        };
        // `last` is set for a query that cannot list its rows. Its response may change while its
        // index stays the same, so the cache, which goes by the index, is not used for it.
        let whole = if changes.last.is_some() {
            whole.await
        } else {
            whole_lines.get(&self.name, age, |_| whole).await
        };
        (vec![whole.body], changes.end())
    }
}

impl Changes {
    /// The position after the last line.
    fn end(&self) -> Position {
        Position(Some(self.dropped + self.lines.len() as u64))
    }

    /// `None` if the reader needs the whole response.
    fn lines_after(&self, position: Position) -> Option<Vec<Bytes>> {
        let read = position.0?.checked_sub(self.dropped)?;
        Some(self.lines.range(read as usize..).cloned().collect())
    }

    /// Brings the feed to the state `age`: compares the rows of the response with those of the
    /// last state, and queues the difference as one line for all streams.
    ///
    /// If there is no last state to compare with, readers need the whole response. It is returned
    /// if its rows were encoded here, so that they are not encoded twice.
    fn advance(
        &mut self,
        age: StateVersion,
        registry: &Registry,
        query: &Query,
        access: &Access,
    ) -> Option<Bytes> {
        // The first state, and the first one after a restore, have nothing to be compared with.
        let before = self.age.replace(age);
        let has_last_state =
            before.is_some_and(|before| before.restore_generation == age.restore_generation);
        self.round += 1;
        if !has_last_state {
            self.rows.clear();
        }

        // Visiting only the changed rows is cheaper. But only a visit of all rows shows that
        // permissions have ceased to leave any out.
        let mut difference = Difference::new(&mut self.rows, self.round);
        let since = Index(self.checked.load(Ordering::Relaxed));
        let visited_changed = has_last_state
            && self.left_out.is_none()
            && query.rows(registry, access, Some(since), &mut |id, version, encode| {
                difference.compare(id, version, encode, Visit::Changed);
            });
        if !visited_changed {
            let has_rows = query.rows(registry, access, None, &mut |id, version, encode| {
                difference.compare(id, version, encode, Visit::All);
            });
            // The query cannot list its rows, so responses are compared as a whole.
            if !has_rows {
                self.advance_whole(
                    age,
                    has_last_state,
                    whole_answer(query, registry, access),
                    access,
                );
                return None;
            }
            difference.remove_unvisited();
        }

        let Difference { set, gone, .. } = difference;
        if !has_last_state {
            // Every row is new, so `set` is the whole response.
            self.restart();
            return Some(list_of(set));
        }
        if !set.is_empty() || !gone.is_empty() {
            self.push(change_line(age, &set, &gone));
        }
        None
    }

    /// As [`Self::advance`] for a query without rows, whose every line is a whole response.
    fn advance_whole(
        &mut self,
        age: StateVersion,
        has_last_state: bool,
        body: Bytes,
        access: &Access,
    ) {
        if !has_last_state {
            self.restart();
        } else if self.last.as_ref() != Some(&body) {
            self.push(whole_line(age, &body, access.missing()));
        }
        self.last = Some(body);
    }

    /// Has every reader get the whole response when rows begin or cease to be left out.
    fn note_left_out(&mut self, left_out: Option<MissingPermission>) {
        if std::mem::replace(&mut self.left_out, left_out) != left_out {
            self.restart();
        }
    }

    fn push(&mut self, line: Bytes) {
        self.bytes += line.len();
        self.lines.push_back(line);
        while self.lines.len() > LINES_MAX || self.bytes > BYTES_MAX {
            let Some(line) = self.lines.pop_front() else {
                break;
            };
            self.bytes -= line.len();
            self.dropped += 1;
        }
    }

    /// Discards the lines, so that every reader gets the whole response.
    fn restart(&mut self) {
        // The extra line puts even a reader that had all lines before the first one that is kept.
        self.dropped += self.lines.len() as u64 + 1;
        self.lines.clear();
        self.bytes = 0;
    }
}

/// Which rows a comparison visits.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Visit {
    All,
    Changed,
}

/// One comparison of the rows of a response with those of the last line, which it updates.
struct Difference<'a> {
    rows: &'a mut ByText<Row>,
    round: u64,
    /// The encoded rows that are new or differ.
    set: Vec<Bytes>,
    /// The identities of the rows that have left the response, as JSON.
    gone: Vec<String>,
    /// A buffer for the identity of a row, so that an unchanged row allocates nothing.
    identity: Vec<u8>,
}

impl<'a> Difference<'a> {
    fn new(rows: &'a mut ByText<Row>, round: u64) -> Difference<'a> {
        Difference {
            rows,
            round,
            set: Vec::new(),
            gone: Vec::new(),
            identity: Vec::new(),
        }
    }

    /// Compares one row of a response with its last version, and notes it in `set` if it is new or
    /// changed, or in `gone` if it has left the response. `encode` returns `None` if the response
    /// does not show the row.
    fn compare(
        &mut self,
        identity: &[&str],
        version: u64,
        encode: &dyn Fn() -> Option<Bytes>,
        visit: Visit,
    ) {
        self.identity.clear();
        serde_json::to_writer(&mut self.identity, identity).expect("texts always encode");
        let identity = std::str::from_utf8(&self.identity).expect("JSON is text");
        // An unchanged row is only marked as seen, which saves encoding it.
        if let Some(row) = self.rows.get_mut(identity)
            && row.version == version
        {
            row.round = self.round;
            return;
        }

        let body = encode();
        let row = Row {
            version,
            round: self.round,
            is_shown: body.is_some(),
        };
        // Drop a removed row at once, instead of waiting for a comparison of all rows, which may
        // never come.
        let before = if visit == Visit::Changed && !row.is_shown {
            self.rows.remove(identity)
        } else {
            self.rows.insert(identity.into(), row)
        };

        match body {
            Some(body) => self.set.push(body),
            None if before.is_some_and(|before| before.is_shown) => {
                self.gone.push(identity.to_owned());
            }
            None => {}
        }
    }

    /// After a visit of all rows, those that it did not see are gone.
    fn remove_unvisited(&mut self) {
        self.rows.retain(|identity, row| {
            if row.round != self.round && row.is_shown {
                self.gone.push(String::from(&**identity));
            }
            row.round == self.round
        });
    }
}

/// Joins encoded rows to a list. Each is freed as it is copied, because they may be many.
fn list_of(rows: Vec<Bytes>) -> Bytes {
    let size: usize = rows.iter().map(|row| row.len() + 1).sum();
    let mut list = Vec::with_capacity(size + 2);
    list.push(b'[');
    for (position, row) in rows.into_iter().enumerate() {
        if position > 0 {
            list.push(b',');
        }
        list.extend_from_slice(&row);
    }
    list.push(b']');
    list.into()
}

/// The line with the rows that are new or differ, and the identities of those that are gone.
fn change_line(age: StateVersion, set: &[Bytes], gone: &[String]) -> Bytes {
    let mut line = format!("{{\"Index\":{}", age.index.on_wire()).into_bytes();
    if !set.is_empty() {
        line.extend_from_slice(b",\"Set\":[");
        line.extend_from_slice(&set.join(&b","[..]));
        line.push(b']');
    }
    if !gone.is_empty() {
        line.extend_from_slice(format!(",\"Gone\":[{}]", gone.join(",")).as_bytes());
    }
    line.extend_from_slice(b"}\n");
    line.into()
}

fn whole_answer(query: &Query, registry: &Registry, access: &Access) -> Bytes {
    match (query.answer)(registry, access, false) {
        Answer::Json(body) => body,
        // Nothing was found, or the response is a text that says so.
        Answer::Absent | Answer::Ready(_) => Bytes::from_static(b"null"),
    }
}

fn whole_line(age: StateVersion, answer: &[u8], left_out: Option<MissingPermission>) -> Bytes {
    let missing = left_out.map(|permission| format!("\"MissingPermission\":\"{permission}\","));
    let missing = missing.unwrap_or_default();
    let begin = format!("{{\"Index\":{},{missing}\"All\":", age.index.on_wire());
    [begin.as_bytes(), answer, b"}\n"].concat().into()
}
