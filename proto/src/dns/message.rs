//! Records and replies as values, and the trimming of long replies.
//!
//! The DNS listeners encode them; this file decides which records to omit when the encoded reply is
//! too long. Built by `answer`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::text::Text;

/// The type of a record or a question (RFC 1035 section 3.2.2 and later).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RecordType {
    /// An IPv4 address.
    A,
    /// An IPv6 address.
    Aaaa,
    /// A CNAME record: the canonical name of an alias.
    Cname,
    /// An SOA record: the start of a zone's authority.
    Soa,
    /// A name server.
    Ns,
    /// A PTR record: the name of an address.
    Ptr,
    /// Text.
    Txt,
    /// A host and port that offer a service.
    Srv,
    /// An MX record; the zone has none.
    Mx,
    /// All types.
    Any,
    /// Any other type, by its number.
    Other(u16),
}

impl RecordType {
    /// Converts from the number in a message.
    #[must_use]
    pub fn from_code(code: u16) -> Self {
        match code {
            1 => Self::A,
            2 => Self::Ns,
            5 => Self::Cname,
            6 => Self::Soa,
            12 => Self::Ptr,
            15 => Self::Mx,
            16 => Self::Txt,
            28 => Self::Aaaa,
            33 => Self::Srv,
            255 => Self::Any,
            other => Self::Other(other),
        }
    }

    /// Converts to the number in a message.
    #[must_use]
    pub fn code(self) -> u16 {
        match self {
            Self::A => 1,
            Self::Ns => 2,
            Self::Cname => 5,
            Self::Soa => 6,
            Self::Ptr => 12,
            Self::Mx => 15,
            Self::Txt => 16,
            Self::Aaaa => 28,
            Self::Srv => 33,
            Self::Any => 255,
            Self::Other(code) => code,
        }
    }

    /// Returns whether an address answers a question of this type.
    pub(super) fn takes(self, address: IpAddr) -> bool {
        match self {
            Self::Any => true,
            Self::A => address.is_ipv4(),
            Self::Aaaa => address.is_ipv6(),
            _ => false,
        }
    }
}

/// One resource record of class IN.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Record {
    /// The owner: fully qualified, each label at most 63 bytes, 253 in all; the labels may hold
    /// any characters but dots.
    pub name: Text,
    /// How long it may be cached, in seconds.
    pub ttl: u32,
    /// The content.
    pub data: RecordData,
}

/// The content of a record. Its names are fully qualified.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum RecordData {
    /// An IPv4 address.
    A(Ipv4Addr),
    /// An IPv6 address.
    Aaaa(Ipv6Addr),
    /// A CNAME record: the canonical name of an alias.
    Cname(Text),
    /// A host and port that offer a service (RFC 2782).
    Srv {
        /// Lower values are tried first; always 1 here.
        priority: u16,
        /// The weight among equal priorities.
        weight: u16,
        /// The port.
        port: u16,
        /// The host.
        target: Text,
    },
    /// Text of any length, encoded as the strings of [`RecordData::txt_strings`].
    Txt(String),
    /// A name server.
    Ns(Text),
    /// A PTR record: the name of an address.
    Ptr(Text),
    /// An SOA record; times in seconds.
    Soa {
        /// The primary name server.
        mname: String,
        /// The mailbox of the administrator.
        rname: String,
        /// The version of the zone.
        serial: u32,
        /// How often secondary servers check for changes.
        refresh: u32,
        /// How long they wait after a failure.
        retry: u32,
        /// When their copy expires.
        expire: u32,
        /// The TTL of negative answers.
        minimum: u32,
    },
}

impl RecordData {
    /// Creates the address record for the address family.
    #[must_use]
    pub fn address(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(v4) => Self::A(v4),
            IpAddr::V6(v6) => Self::Aaaa(v6),
        }
    }

    /// Splits the text of a TXT record into strings of at most 255 bytes; an empty text is one
    /// empty string.
    pub fn txt_strings(text: &str) -> impl Iterator<Item = &[u8]> {
        let empty = text.is_empty().then_some(&[][..]);
        empty.into_iter().chain(text.as_bytes().chunks(255))
    }
}

/// The code of a reply (RFC 1035 section 4.1.1).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResponseCode {
    /// The name exists, though perhaps not with a record of the asked type.
    NoError,
    /// The question is malformed.
    FormErr,
    /// An internal error.
    ServFail,
    /// The name does not exist.
    NxDomain,
    /// This kind of question is not supported.
    NotImp,
    /// The name is outside the zone.
    Refused,
}

/// The transport of a question, which limits the length of the reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// A datagram; with EDNS the size that the client accepts, in bytes.
    Udp {
        /// The size in the OPT record of the question, if it had one.
        edns: Option<u16>,
    },
    /// A stream.
    Tcp,
}

impl Transport {
    /// Returns how many bytes the encoded reply may have.
    #[must_use]
    pub fn size_max(self) -> usize {
        match self {
            Self::Udp { edns: None } => 512,
            Self::Udp { edns: Some(size) } => usize::from(size.max(512)),
            Self::Tcp => usize::from(u16::MAX),
        }
    }
}

/// A reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    /// The outcome.
    pub code: ResponseCode,
    /// Whether the reply is authoritative (the AA bit).
    pub authoritative: bool,
    /// Whether the client is informed that answers were omitted (the TC bit).
    pub truncated: bool,
    pub(super) answers: Vec<Record>,
    pub(super) authority: Vec<Record>,
    pub(super) extras: Vec<Extra>,
    /// Host names in the answers that must still be resolved.
    pub(super) hosts: Vec<Text>,
    /// Whether omitted answers are reported.
    pub(super) reports_truncation: bool,
}

/// An additional record that is kept only while the reply has this many answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Extra {
    pub(super) answers_min: usize,
    /// Whether an earlier record is identical. Some clients want an address for each SRV record.
    pub(super) is_repeated: bool,
    pub(super) record: Record,
}

/// A reply with fewer answers, to be encoded and measured.
#[derive(Debug, Clone, Copy)]
pub struct View<'a> {
    reply: &'a Reply,
    answers: usize,
    with_extras: bool,
}

impl<'a> View<'a> {
    /// Returns the records of the answer section.
    #[must_use]
    pub fn answers(&self) -> &'a [Record] {
        &self.reply.answers[..self.answers]
    }

    /// Returns the records of the authority section.
    #[must_use]
    pub fn authority(&self) -> &'a [Record] {
        &self.reply.authority
    }

    /// Returns the records of the additional section, without OPT.
    pub fn additional(&self) -> impl Iterator<Item = &'a Record> + use<'a> {
        let answers = self.answers;
        let with_extras = self.with_extras;
        self.reply
            .extras
            .iter()
            .filter(move |extra| with_extras && extra.answers_min <= answers)
            .map(|extra| &extra.record)
    }
}

impl Reply {
    /// Creates a reply without records.
    #[must_use]
    pub fn empty(code: ResponseCode, authoritative: bool) -> Self {
        Self {
            code,
            authoritative,
            truncated: false,
            answers: Vec::new(),
            authority: Vec::new(),
            extras: Vec::new(),
            hosts: Vec::new(),
            reports_truncation: false,
        }
    }

    /// Returns the whole reply for encoding.
    #[must_use]
    pub fn view(&self) -> View<'_> {
        View {
            reply: self,
            answers: self.answers.len(),
            with_extras: true,
        }
    }

    /// Returns the host names in the answers that have no address in the reply. Their records may
    /// be added with [`Reply::resolve`]; the reply is also valid without them.
    #[must_use]
    pub fn hosts(&self) -> &[Text] {
        &self.hosts
    }

    /// Adds the records of one of [`Reply::hosts`]: as answers after a CNAME, as additional records
    /// for an SRV.
    pub fn resolve(&mut self, host: &str, records: Vec<Record>) {
        self.hosts.retain(|unresolved| **unresolved != *host);

        let mut is_srv_target = false;
        for (index, answer) in self.answers.iter().enumerate() {
            if !matches!(&answer.data, RecordData::Srv { target, .. } if **target == *host) {
                continue;
            }
            // Each SRV record gets its own copies, which are dropped together with it.
            self.extras.extend(records.iter().map(|record| Extra {
                answers_min: index + 1,
                is_repeated: is_srv_target,
                record: record.clone(),
            }));
            is_srv_target = true;
        }

        if !is_srv_target {
            self.answers.extend(records);
        }
    }

    /// Shortens a DNS reply until it fits into `size_max` bytes, the limit of its transport.
    ///
    /// Duplicates in the additional section (`extras`) are removed first. Then answers are removed
    /// from the end, each with its additional records. If even the first answer does not fit with
    /// its additional records, it is sent without them. Removing an answer sets the TC bit, if the
    /// settings enable that.
    ///
    /// `measure` encodes a candidate reply and returns its length in bytes. It is called once when
    /// everything fits, otherwise about log2 of the number of answers times.
    pub fn trim(&mut self, size_max: usize, mut measure: impl FnMut(View<'_>) -> usize) {
        if measure(self.view()) <= size_max {
            return;
        }

        let extras_before = self.extras.len();
        self.extras.retain(|extra| !extra.is_repeated);
        if self.extras.len() < extras_before && measure(self.view()) <= size_max {
            return;
        }

        // Binary search for the largest number of answers that fits. `too_many` answers are known
        // not to fit. `fitting` answers are known to fit, except for the initial 0.
        let mut fitting = 0;
        let mut too_many = self.answers.len();
        while too_many - fitting > 1 {
            let answers = fitting + (too_many - fitting) / 2;
            let candidate = View {
                answers,
                ..self.view()
            };
            if measure(candidate) <= size_max {
                fitting = answers;
            } else {
                too_many = answers;
            }
        }

        // Not even one answer fits with its additional records, so try it without them.
        if fitting == 0 {
            let first_alone = View {
                reply: self,
                answers: 1,
                with_extras: false,
            };
            if !self.answers.is_empty() && measure(first_alone) <= size_max {
                fitting = 1;
            }
            self.extras.clear();
        }
        self.keep(fitting);
    }

    /// Keeps the first `answers` answers with their additional records. If that removes an answer,
    /// sets the TC bit where the settings enable it.
    pub(super) fn keep(&mut self, answers: usize) {
        if answers < self.answers.len() {
            self.answers.truncate(answers);
            self.extras.retain(|extra| extra.answers_min <= answers);
            // Omitted additional records are not reported (RFC 2181 section 9).
            self.truncated |= self.reports_truncation;
        }
    }
}
