//! Replays the recorded DNS queries and compares the response code and the records of each section,
//! in any order.
//!
//! The SOA serial, which varies between runs, is ignored.

use std::collections::BTreeSet;

use callboard_tests::dns::{Dns, Message, question};
use hickory_proto::rr::{Record, RecordType};

use crate::wire::table::Row;

const RECORDING: &str = include_str!("data/dns.txt");

/// Intended differences: the query, and the reason for the difference.
const INTENDED: &[(&str, &str)] = &[
    (
        "web.service.consul TXT",
        "no data for this type: empty answer with SOA",
    ),
    (
        "n1.node.consul AAAA",
        "no data for this type: empty answer with SOA",
    ),
    (
        "zz.addr.consul",
        "an invalid name in the domain is NXDOMAIN with SOA",
    ),
    ("9.9.9.9.in-addr.arpa PTR", "an unknown address is NXDOMAIN"),
];

/// A query with its response code and sections.
pub(crate) struct Recorded {
    query: String,
    pub(crate) code: String,
    pub(crate) sections: [BTreeSet<String>; 3],
}

/// Sends every recorded query. Returns a row for each, and the unexplained differences.
pub(crate) fn ask_all(dns: Dns) -> (Vec<Row>, Vec<String>) {
    let mut rows = Vec::new();
    let mut unexplained = Vec::new();
    for recorded in RECORDING
        .split("### dig ")
        .filter(|text| !text.trim().is_empty())
        .map(read)
    {
        let ours = ask(dns, &recorded.query);
        let mut explained = BTreeSet::new();
        let same = |sections: &[BTreeSet<String>; 3]| {
            (&ours.code, sections) == (&recorded.code, &recorded.sections)
        };
        let without_version = ours.sections.clone().map(|records| {
            records
                .into_iter()
                .filter(|record| !record.contains("\"consul-version="))
                .collect::<BTreeSet<String>>()
        });
        if same(&ours.sections) {
        } else if same(&without_version) {
            explained.insert("the node's Meta has consul-version");
        } else {
            match INTENDED.iter().find(|(query, _)| *query == recorded.query) {
                Some((_, reason)) => {
                    explained.insert(*reason);
                }
                None => unexplained.push(format!(
                    "{}\n  recorded {} {:?}\n  ours {} {:?}",
                    recorded.query, recorded.code, recorded.sections, ours.code, ours.sections
                )),
            }
        }
        rows.push(Row {
            endpoint: format!("dig {}", recorded.query),
            request: recorded.code,
            explained,
        });
    }
    (rows, unexplained)
}

pub(crate) fn read(text: &str) -> Recorded {
    let (query, rest) = text.split_once('\n').expect("a query is a line");
    let status = rest
        .split("status: ")
        .nth(1)
        .and_then(|rest| rest.split(',').next())
        .expect("a response has a status");
    let section = |name: &str| {
        let lines = rest
            .split(&format!(";; {name} SECTION:\n"))
            .nth(1)
            .unwrap_or_default();
        let lines = lines
            .lines()
            .take_while(|line| !line.is_empty() && !line.starts_with(";;"));
        lines
            .map(|line| without_serial(&line.split_whitespace().collect::<Vec<_>>().join(" ")))
            .collect()
    };
    Recorded {
        query: query.trim().to_owned(),
        code: status.to_uppercase(),
        sections: ["ANSWER", "AUTHORITY", "ADDITIONAL"].map(section),
    }
}

/// Sends the query that these arguments of `dig` describe.
pub(crate) fn ask(dns: Dns, arguments: &str) -> Recorded {
    let mut payload_size = Some(1232);
    let mut tcp = false;
    let mut name = "";
    let mut kind = RecordType::A;
    for word in arguments.split_whitespace() {
        match word {
            "+tcp" => tcp = true,
            "+noedns" => payload_size = None,
            word if word.starts_with("+bufsize=") => {
                payload_size = word["+bufsize=".len()..].parse().ok();
            }
            word => match word.parse() {
                Ok(wanted) if !name.is_empty() => kind = wanted,
                _ => name = word,
            },
        }
    }
    let bytes = question(name, kind, payload_size);
    let answer = if tcp {
        dns.tcp(&bytes)
    } else {
        dns.udp(&bytes)
    };
    let answer = answer.unwrap_or_else(|error| panic!("{arguments}: {error}"));
    let answer = Message::from_vec(&answer).unwrap_or_else(|error| panic!("{arguments}: {error}"));
    let section = |records: &[Record]| {
        records
            .iter()
            .map(|record| without_serial(&as_dig(record)))
            .collect()
    };
    Recorded {
        query: arguments.to_owned(),
        code: format!("{:?}", answer.metadata.response_code).to_uppercase(),
        sections: [
            section(&answer.answers),
            section(&answer.authorities),
            section(&answer.additionals),
        ],
    }
}

/// A record in the format of `dig`.
fn as_dig(record: &Record) -> String {
    let data = match record.record_type() {
        RecordType::TXT => format!("\"{}\"", record.data),
        _ => record.data.to_string(),
    };
    format!(
        "{} {} {} {} {data}",
        record.name,
        record.ttl,
        record.dns_class,
        record.record_type()
    )
}

/// Replaces the serial of an SOA record, which varies between runs.
fn without_serial(record: &str) -> String {
    let words: Vec<&str> = record.split(' ').collect();
    match words.get(3) {
        Some(&"SOA") if words.len() > 6 => {
            [&words[..6], &["serial"], &words[7..]].concat().join(" ")
        }
        _ => record.to_owned(),
    }
}
