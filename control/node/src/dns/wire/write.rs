//! Writes responses.
//!
//! Each socket task has one writer and uses it for every response, so that writing allocates
//! nothing once its buffers have grown. Names are compressed (RFC 1035 section 4.1.4) except the
//! targets of SRV records (RFC 2782), which later names may still refer to. Case is kept, so only
//! names of equal case share bytes.
//!
//! hickory-proto is not used here: it allocates for every message, and would more than halve the
//! responses per core. The parent module has the measurement.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use callboard_proto::dns::{Record, RecordData, View};

use super::header::{Code, HEADER_BYTES, flag};
use super::read::Edns;

/// The largest offset that a compression pointer can hold: 14 bits.
const POINTER_MAX: usize = 0x3fff;
/// The two bits that mark a word as a compression pointer.
const POINTER: u16 = 0xc000;
const LABEL_BYTES_MAX: usize = 63;
const CLASS_IN: [u8; 2] = [0, 1];
const TYPE_OPT: u16 = 41;
const OPTION_CLIENT_SUBNET: [u8; 2] = [0, 8];

/// Everything in a response except its records.
#[derive(Debug, Clone, Copy)]
pub(in crate::dns) struct Head<'a> {
    /// The id of the query.
    pub(in crate::dns) id: u16,
    /// The flags of the response, without the code.
    pub(in crate::dns) flags: u16,
    /// The response code.
    pub(in crate::dns) code: Code,
    /// The question section as received, or empty.
    pub(in crate::dns) question: &'a [u8],
    /// The name in the question, without the last dot.
    pub(in crate::dns) name: &'a str,
    /// The OPT record of the query; the response then has one too.
    pub(in crate::dns) edns: Option<Edns<'a>>,
}

/// Writes one message after the other into the same buffer.
pub(in crate::dns) struct Writer {
    bytes: Vec<u8>,
    /// The offset of a name suffix, by its hash.
    offsets: HashMap<u64, u16, BuildHasherDefault<Identity>>,
    /// The labels of the current name: where each begins, and the hash of the name from there on.
    labels: Vec<(usize, u64)>,
    compress: bool,
}

/// The keys are already hashes.
#[derive(Default)]
struct Identity(u64);

impl Hasher for Identity {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes
            .iter()
            .fold(self.0, |hash, byte| mix(hash, u64::from(*byte)));
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }
}

/// Mixes a word into a hash (the finalizer of MurmurHash3). A collision costs only compression,
/// because suffixes are compared before they are referred to.
fn mix(hash: u64, word: u64) -> u64 {
    let mut hash = (hash ^ word).wrapping_mul(0xff51_afd7_ed55_8ccd);
    hash ^= hash >> 33;
    hash = hash.wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    hash ^ (hash >> 33)
}

fn label_hash(after: u64, label: &[u8]) -> u64 {
    let (words, rest) = label.as_chunks::<8>();
    let hash = words
        .iter()
        .fold(mix(after, label.len() as u64 + 1), |hash, word| {
            mix(hash, u64::from_le_bytes(*word))
        });
    let mut last = [0; 8];
    last[..rest.len()].copy_from_slice(rest);
    if rest.is_empty() {
        hash
    } else {
        mix(hash, u64::from_le_bytes(last))
    }
}

impl Writer {
    /// Creates a writer.
    pub(in crate::dns) fn new(compress: bool) -> Writer {
        Writer {
            bytes: Vec::with_capacity(1024),
            offsets: HashMap::default(),
            labels: Vec::new(),
            compress,
        }
    }

    /// The last message.
    pub(in crate::dns) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Writes a response and returns its length. If it exceeds 65535 bytes, only the length is
    /// meaningful.
    pub(in crate::dns) fn reply(&mut self, head: &Head<'_>, view: View<'_>) -> usize {
        self.write_header(head);
        for record in view.answers() {
            self.record(record, head.name);
        }
        for record in view.authority() {
            self.record(record, head.name);
        }
        let mut additional = 0;
        for record in view.additional() {
            self.record(record, head.name);
            additional += 1;
        }
        self.finish(
            head,
            [view.answers().len(), view.authority().len(), additional],
        )
    }

    /// Writes a response without records.
    pub(in crate::dns) fn bare(&mut self, head: &Head<'_>) -> usize {
        self.write_header(head);
        self.finish(head, [0; 3])
    }

    fn write_header(&mut self, head: &Head<'_>) {
        self.bytes.clear();
        self.offsets.clear();
        self.word(head.id);
        self.word(flag::RESPONSE | head.flags | (head.code.0 & flag::CODE));
        self.word(u16::from(!head.question.is_empty()));
        // The number of records is filled in at the end.
        self.bytes.resize(HEADER_BYTES, 0);
        self.bytes.extend_from_slice(head.question);

        // Later names may refer to any suffix of the name in the question.
        if !head.question.is_empty() {
            self.find_suffix(head.name);
            let mut at = HEADER_BYTES;
            for position in (0..self.labels.len()).rev() {
                self.record_offset(self.labels[position].1, at);
                at += 1 + self.bytes.get(at).map_or(0, |length| usize::from(*length));
            }
        }
    }

    fn finish(&mut self, head: &Head<'_>, mut counts: [usize; 3]) -> usize {
        if let Some(edns) = head.edns {
            self.opt(edns, head.code);
            counts[2] += 1;
        }
        for (section, count) in counts.into_iter().enumerate() {
            // A record has at least 11 bytes, so a message with more records is too long to be sent
            // anyway.
            let count = u16::try_from(count).unwrap_or(u16::MAX);
            let at = 6 + 2 * section;
            self.bytes[at..at + 2].copy_from_slice(&count.to_be_bytes());
        }
        self.bytes.len()
    }

    fn opt(&mut self, edns: Edns<'_>, code: Code) {
        self.bytes.push(0);
        self.word(TYPE_OPT);
        self.word(edns.size);
        self.bytes
            .extend_from_slice(&[(code.0 >> 4) as u8, 0, u8::from(edns.dnssec_ok) << 7, 0]);
        let Some(subnet) = edns.subnet else {
            return self.word(0);
        };
        // The scope stays 0: the response does not depend on the subnet.
        self.word(subnet.len() as u16 + 4);
        self.bytes.extend_from_slice(&OPTION_CLIENT_SUBNET);
        self.word(subnet.len() as u16);
        self.bytes.extend_from_slice(subnet);
    }

    fn record(&mut self, record: &Record, asked: &str) {
        let is_asked = self.compress
            && record
                .name
                .strip_suffix('.')
                .is_some_and(|name| name == asked);
        if is_asked && !asked.is_empty() {
            self.word(POINTER | HEADER_BYTES as u16);
        } else {
            self.name(&record.name, self.compress);
        }
        self.word(kind(&record.data));
        self.bytes.extend_from_slice(&CLASS_IN);
        self.bytes.extend_from_slice(&record.ttl.to_be_bytes());

        // The length of the data is known only once it is written.
        let at = self.bytes.len();
        self.word(0);
        self.data(&record.data);
        let length = u16::try_from(self.bytes.len() - at - 2).unwrap_or(u16::MAX);
        self.bytes[at..at + 2].copy_from_slice(&length.to_be_bytes());
    }

    /// Writes the data of a record, without its length.
    fn data(&mut self, data: &RecordData) {
        match data {
            RecordData::A(address) => self.bytes.extend_from_slice(&address.octets()),
            RecordData::Aaaa(address) => self.bytes.extend_from_slice(&address.octets()),
            RecordData::Cname(name) | RecordData::Ns(name) | RecordData::Ptr(name) => {
                self.name(name, self.compress);
            }
            RecordData::Srv {
                priority,
                weight,
                port,
                target,
            } => {
                for word in [priority, weight, port] {
                    self.word(*word);
                }
                // RFC 2782 forbids compression of the target.
                self.name(target, false);
            }
            RecordData::Txt(text) => {
                for string in RecordData::txt_strings(text) {
                    self.bytes.push(string.len() as u8);
                    self.bytes.extend_from_slice(string);
                }
            }
            RecordData::Soa {
                mname,
                rname,
                serial,
                refresh,
                retry,
                expire,
                minimum,
            } => {
                self.name(mname, self.compress);
                self.name(rname, self.compress);
                for word in [serial, refresh, retry, expire, minimum] {
                    self.bytes.extend_from_slice(&word.to_be_bytes());
                }
            }
        }
    }

    /// Writes a name: its new labels, then a pointer to the suffix that is already in the message.
    fn name(&mut self, name: &str, compress: bool) {
        self.find_suffix(name);
        let name = name.strip_suffix('.').unwrap_or(name);
        let mut end = 0;
        for position in (0..self.labels.len()).rev() {
            let (begin, hash) = self.labels[position];
            if compress
                && let Some(at) = self.offsets.get(&hash).copied()
                && self.matches_at(usize::from(at), &name[begin..])
            {
                return self.word(POINTER | at);
            }

            self.record_offset(hash, self.bytes.len());
            end = position
                .checked_sub(1)
                .map_or(name.len(), |next| self.labels[next].0 - 1);
            let label = &name.as_bytes()[begin..end];
            let label = &label[..label.len().min(LABEL_BYTES_MAX)];
            self.bytes.push(label.len() as u8);
            self.bytes.extend_from_slice(label);
        }
        debug_assert!(
            end == name.len() || self.labels.is_empty(),
            "every label was written"
        );
        self.bytes.push(0);
    }

    /// Finds the labels of a name, last one first.
    fn find_suffix(&mut self, name: &str) {
        self.labels.clear();
        let name = name.strip_suffix('.').unwrap_or(name);
        if name.is_empty() {
            return;
        }
        let mut begin = name.len() + 1;
        let mut hash = 0;
        for label in name.rsplit('.') {
            begin -= label.len() + 1;
            hash = label_hash(hash, label.as_bytes());
            self.labels.push((begin, hash));
        }
    }

    fn record_offset(&mut self, hash: u64, at: usize) {
        if at <= POINTER_MAX {
            self.offsets.entry(hash).or_insert(at as u16);
        }
    }

    /// Whether the message contains this name suffix at an offset.
    fn matches_at(&self, mut at: usize, name: &str) -> bool {
        for label in name.split('.') {
            // Pointers were written here and refer backwards, so this loop ends.
            while let Some([high, low]) = self.bytes.get(at..at + 2)
                && *high >= 0xc0
            {
                at = usize::from(u16::from_be_bytes([high & 0x3f, *low]));
            }
            let length = label.len();
            if self.bytes.get(at).copied().map(usize::from) != Some(length)
                || self.bytes.get(at + 1..at + 1 + length) != Some(label.as_bytes())
            {
                return false;
            }
            at += 1 + length;
        }
        self.bytes.get(at) == Some(&0)
    }

    fn word(&mut self, word: u16) {
        self.bytes.extend_from_slice(&word.to_be_bytes());
    }
}

fn kind(data: &RecordData) -> u16 {
    use callboard_proto::dns::RecordType::{A, Aaaa, Cname, Ns, Ptr, Soa, Srv, Txt};
    match data {
        RecordData::A(_) => A,
        RecordData::Aaaa(_) => Aaaa,
        RecordData::Cname(_) => Cname,
        RecordData::Srv { .. } => Srv,
        RecordData::Txt(_) => Txt,
        RecordData::Ns(_) => Ns,
        RecordData::Ptr(_) => Ptr,
        RecordData::Soa { .. } => Soa,
    }
    .code()
}
