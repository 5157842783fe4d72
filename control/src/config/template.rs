//! Templates in addresses, for example `{{ GetPrivateIP }}` or
//! `{{ GetAllInterfaces | include "network" "10.0.0.0/8" | attr "address" }}`.
//!
//! A template is a source of addresses and any number of steps that select or order them; the last
//! step makes a text of them. Pure: the host's interfaces are an argument. Unknown functions and
//! values are errors.

use std::net::IpAddr;

use ipnet::IpNet;
use regex::Regex;

use super::host::{Host, is_shared};

const SOURCES: &str = "GetPrivateIP, GetPrivateIPs, GetPublicIP, GetPublicIPs, GetInterfaceIP \
                       \"NAME\", GetInterfaceIPs \"NAME\", GetAllInterfaces, \
                       GetDefaultInterfaces, GetPrivateInterfaces, GetPublicInterfaces";
const STEPS: &str = "include, exclude, sort, limit, offset, unique, attr, join";
const FIELDS: &str = "address, flags, name, network, rfc, type";
const FLAGS: &str = "up, loopback, forwardable, global unicast, link-local unicast";

/// An address with the name of its interface.
type Row = (String, IpAddr);

/// Decides about one item; the error names an unknown value.
type Test<T> = Result<Box<dyn Fn(&T) -> bool>, String>;

/// Replaces each template by its addresses. In a list with other addresses, a template may match
/// none.
pub(super) fn expand(text: &str, host: &Host) -> Result<String, String> {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    let mut unmatched = None;
    while let Some((before, after)) = rest.split_once("{{") {
        let Some((template, after)) = after.split_once("}}") else {
            return Err(format!("{text:?} has a template without closing braces"));
        };
        out.push_str(before);
        let template = template.trim_matches('-').trim();
        let found = evaluate(template, host)
            .map_err(|reason| format!("in the template {template:?}: {reason}"))?;
        if found.trim().is_empty() {
            let is_whole_word = !out.ends_with(|last: char| !last.is_whitespace())
                && !after.starts_with(|next: char| !next.is_whitespace());
            if !is_whole_word {
                return Err(no_address(template));
            }
            unmatched = Some(template);
        }
        out.push_str(&found);
        rest = after;
    }
    out.push_str(rest);
    unmatched
        .filter(|_| out.trim().is_empty())
        .map_or(Ok(out), |template| Err(no_address(template)))
}

fn no_address(template: &str) -> String {
    format!("no address of this host matches the template {template:?}")
}

/// Evaluates one address template in the syntax of go-sockaddr, such as `GetAllInterfaces | include
/// "name" "eth0" | attr "address"`. Each step after the first works on rows, which are pairs of an
/// interface name and an address.
fn evaluate(template: &str, host: &Host) -> Result<String, String> {
    let words = words(template)?;
    let mut steps = words.split(|word| *word == Word::Pipe);
    let mut rows = match source(steps.next().unwrap_or_default(), host)? {
        Source::Text(text) if steps.next().is_none() => return Ok(text),
        Source::Text(_) => {
            return Err(
                "only the functions that end with Interfaces can be followed by |".to_owned(),
            );
        }
        Source::Rows(rows) => rows,
    };

    while let Some(step) = steps.next() {
        let (name, arguments) = call(step)?;
        // A step that selects or orders rows continues; one that gives a text must be the last.
        let text = match (name, &arguments[..]) {
            ("include", [field, value]) => {
                let wanted = selector(field, value)?;
                rows.retain(|row| wanted(row));
                continue;
            }
            ("exclude", [field, value]) => {
                let unwanted = selector(field, value)?;
                rows.retain(|row| !unwanted(row));
                continue;
            }
            ("sort", [fields]) => {
                sort(&mut rows, fields, host)?;
                continue;
            }
            ("limit", [count]) => {
                rows.truncate(number(count)?);
                continue;
            }
            ("offset", [count]) => {
                rows.drain(..number(count)?.min(rows.len()));
                continue;
            }
            ("unique", [field]) => {
                rows = unique(rows, field)?;
                continue;
            }
            ("attr", [field]) => rows
                .first()
                .map_or(Ok(String::new()), |row| attribute(row, field))?,
            ("join", [field, separator]) => {
                let texts = rows
                    .iter()
                    .map(|row| attribute(row, field))
                    .collect::<Result<Vec<_>, _>>()?;
                texts.join(separator)
            }
            _ => {
                return Err(format!(
                    "unknown step {name:?} with {} values; accepted: {STEPS}",
                    arguments.len()
                ));
            }
        };

        return match steps.next() {
            None => Ok(text),
            Some(_) => Err(format!("{name:?} must be the last step")),
        };
    }
    Err("the last step must be attr or join, for example attr \"address\"".to_owned())
}

/// Keeps the first row for each value of a field.
fn unique(rows: Vec<Row>, field: &str) -> Result<Vec<Row>, String> {
    let mut seen = std::collections::BTreeSet::new();
    let mut kept = Vec::new();
    for row in rows {
        if seen.insert(attribute(&row, field)?) {
            kept.push(row);
        }
    }
    Ok(kept)
}

/// What the first function of a template gives: a finished text, or rows for further steps.
enum Source {
    Text(String),
    Rows(Vec<Row>),
}

/// Evaluates the first function of a template, which selects addresses of this host.
fn source(words: &[Word], host: &Host) -> Result<Source, String> {
    let (name, arguments) = call(words)?;
    let rows = |wanted: &dyn Fn(&IpAddr) -> bool| {
        Source::Rows(
            host.interfaces
                .iter()
                .filter(|(_, ip)| wanted(ip))
                .cloned()
                .collect(),
        )
    };

    // The functions that end with `Interfaces` return rows at once; the others give one address or
    // all as a text.
    let (found, several) = match (name, &arguments[..]) {
        ("GetPrivateIP", []) => (host.private(), false),
        ("GetPrivateIPs", []) => (host.private(), true),
        ("GetPublicIP", []) => (host.public(), false),
        ("GetPublicIPs", []) => (host.public(), true),
        ("GetInterfaceIP", [name]) => (host.of(name), false),
        ("GetInterfaceIPs", [name]) => (host.of(name), true),
        ("GetAllInterfaces", []) => return Ok(rows(&|_| true)),
        ("GetPrivateInterfaces", []) => return Ok(rows(&|ip| host.private().contains(ip))),
        ("GetPublicInterfaces", []) => return Ok(rows(&|ip| host.public().contains(ip))),
        ("GetDefaultInterfaces", []) => {
            // All addresses of the interface through which this host reaches other networks.
            let default = host
                .interfaces
                .iter()
                .find(|(_, ip)| *ip == host.outward)
                .map(|(name, _)| name);
            return Ok(Source::Rows(
                host.interfaces
                    .iter()
                    .filter(|(name, _)| Some(name) == default)
                    .cloned()
                    .collect(),
            ));
        }
        _ => return Err(format!("unknown template {name:?}; accepted: {SOURCES}")),
    };

    let kept = if several {
        &found[..]
    } else {
        &found[..found.len().min(1)]
    };
    Ok(Source::Text(
        kept.iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(" "),
    ))
}

fn number(text: &str) -> Result<usize, String> {
    text.parse()
        .map_err(|_not_a_number| format!("{text:?} is not a number"))
}

fn kind(ip: &IpAddr) -> &'static str {
    if ip.is_ipv4() { "ipv4" } else { "ipv6" }
}

fn attribute((name, ip): &Row, field: &str) -> Result<String, String> {
    match field {
        "address" | "host" => Ok(ip.to_string()),
        "name" => Ok(name.clone()),
        "type" => Ok(kind(ip).to_owned()),
        _ => Err(format!(
            "unknown attribute {field:?}; accepted: address, name, type"
        )),
    }
}

/// Builds the test for the steps `include` and `exclude` of an address template: whether a row (an
/// interface name and an address) has `value` in `field`. Several values are separated by `|`.
fn selector(field: &str, value: &str) -> Test<Row> {
    // Parses each of the values, and accepts a row whose address passes any of their tests.
    let each = |parse: &dyn Fn(&str) -> Test<IpAddr>| {
        let all = value
            .split('|')
            .map(str::trim)
            .map(parse)
            .collect::<Result<Vec<_>, _>>()?;
        Ok(
            Box::new(move |row: &Row| all.iter().any(|test| test(&row.1)))
                as Box<dyn Fn(&Row) -> bool>,
        )
    };

    match field {
        "address" => each(&|text| {
            let wanted: IpAddr = text
                .parse()
                .map_err(|_not_an_address| format!("{text:?} is not an IP address"))?;
            Ok(Box::new(move |ip| *ip == wanted))
        }),
        "network" => each(&|text| {
            let network: IpNet = text.parse().map_err(|_not_a_network| {
                format!("{text:?} is not a network such as 10.0.0.0/8")
            })?;
            Ok(Box::new(move |ip| network.contains(ip)))
        }),
        "type" => each(&|text| match text.to_ascii_lowercase().as_str() {
            "ip" => Ok(Box::new(|_| true)),
            "ipv4" => Ok(Box::new(IpAddr::is_ipv4)),
            "ipv6" => Ok(Box::new(IpAddr::is_ipv6)),
            _ => Err(format!("unknown type {text:?}; accepted: ip, ipv4, ipv6")),
        }),
        "flag" | "flags" => each(&flag),
        "rfc" => each(&rfc),
        // In a regular expression, `|` needs no special handling.
        "name" => {
            let pattern = Regex::new(value)
                .map_err(|_invalid_pattern| format!("{value:?} is not a regular expression"))?;
            Ok(Box::new(move |row| pattern.is_match(&row.0)))
        }
        _ => Err(format!("unknown field {field:?}; accepted: {FIELDS}")),
    }
}

fn is_link_local(ip: &IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

/// Only interfaces that are up are listed.
fn flag(text: &str) -> Test<IpAddr> {
    match text.to_ascii_lowercase().as_str() {
        "up" => Ok(Box::new(|_| true)),
        "loopback" => Ok(Box::new(IpAddr::is_loopback)),
        "link-local unicast" => Ok(Box::new(is_link_local)),
        "forwardable" | "global unicast" => Ok(Box::new(|ip| {
            !(ip.is_loopback() || ip.is_unspecified() || ip.is_multicast() || is_link_local(ip))
        })),
        _ => Err(format!("unknown flag {text:?}; accepted: {FLAGS}")),
    }
}

/// The addresses that an RFC reserves.
fn rfc(text: &str) -> Test<IpAddr> {
    match text {
        "1918" => Ok(Box::new(
            |ip| matches!(ip, IpAddr::V4(ip) if ip.is_private()),
        )),
        "3927" => Ok(Box::new(|ip| ip.is_ipv4() && is_link_local(ip))),
        "4193" => Ok(Box::new(
            |ip| matches!(ip, IpAddr::V6(ip) if ip.is_unique_local()),
        )),
        "6598" => Ok(Box::new(|ip| matches!(ip, IpAddr::V4(ip) if is_shared(ip)))),
        _ => Err(format!(
            "unknown RFC {text:?}; accepted: 1918, 3927, 4193, 6598"
        )),
    }
}

/// Sorts by fields separated by commas; a minus sign reverses one. `default` puts the interface of
/// the default route first.
fn sort(rows: &mut [Row], fields: &str, host: &Host) -> Result<(), String> {
    let default = host
        .interfaces
        .iter()
        .find(|(_, ip)| *ip == host.outward)
        .map(|(name, _)| name);
    // Stable: the first field is sorted last.
    for field in fields.split(',').map(str::trim).rev() {
        let name = field.trim_start_matches(['+', '-']);
        match name {
            "address" => rows.sort_by_key(|row| row.1),
            "name" => rows.sort_by(|one, other| one.0.cmp(&other.0)),
            "type" => rows.sort_by_key(|row| row.1.is_ipv6()),
            "default" => rows.sort_by_key(|row| Some(&row.0) != default),
            "private" => rows.sort_by_key(|row| !host.private().contains(&row.1)),
            _ => {
                return Err(format!(
                    "unknown order {name:?}; accepted: address, default, name, private, type"
                ));
            }
        }
        if field.starts_with('-') {
            rows.reverse();
        }
    }
    Ok(())
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Word {
    Pipe,
    Plain(String),
    Quoted(String),
}

/// The function and its arguments; names of functions are not quoted.
fn call(words: &[Word]) -> Result<(&str, Vec<String>), String> {
    let Some((Word::Plain(name), rest)) = words.split_first() else {
        return Err(format!("a function is missing; accepted: {SOURCES}"));
    };
    let arguments = rest.iter().map(|word| match word {
        Word::Quoted(text) => Ok(text.clone()),
        Word::Plain(text) if text.parse::<usize>().is_ok() => Ok(text.clone()),
        Word::Plain(text) => Err(format!("{text:?} must be quoted")),
        Word::Pipe => Err("misplaced |".to_owned()),
    });
    Ok((name, arguments.collect::<Result<_, _>>()?))
}

/// Splits a template into words. A text in quotes is one word.
fn words(template: &str) -> Result<Vec<Word>, String> {
    let mut words = Vec::new();
    let mut rest = template.trim_start();
    while let Some(first) = rest.chars().next() {
        let after = match first {
            '|' => {
                words.push(Word::Pipe);
                &rest[1..]
            }
            '"' | '`' => {
                let (text, after) = rest[1..].split_once(first).ok_or("a quote is not closed")?;
                words.push(Word::Quoted(text.to_owned()));
                after
            }
            _ => {
                let end =
                    rest.find(|letter: char| letter.is_whitespace() || "|\"`".contains(letter));
                let (word, after) = rest.split_at(end.unwrap_or(rest.len()));
                words.push(Word::Plain(word.to_owned()));
                after
            }
        };
        rest = after.trim_start();
    }
    Ok(words)
}
