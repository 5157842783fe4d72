//! Judges the connection to the API: its port, its certificate and its clock.

use std::io::{self, ErrorKind};

use callboard::http::Address;
use callboard_proto::clock::TOLERANCE;

use crate::certificate::Validity;
use crate::doctor::facts::Facts;
use crate::doctor::finding::{Findings, Part};
use crate::doctor::server::{ServerFacts, reason};
use crate::error::Failure;

/// The difference of clocks, in seconds, from which to warn.
const CLOCK_WARNING: i64 = 5;

pub(super) fn judge(findings: &mut Findings, facts: &Facts, now: i64) {
    if let Err(failure) = &facts.settings {
        let text = [&failure.text]
            .into_iter()
            .chain(&failure.causes)
            .map(String::as_str)
            .collect::<Vec<_>>();
        findings.failed(
            Part::Connection,
            text.join(": "),
            "correct the flag or the environment variable",
        );
    }
    for server in &facts.servers {
        port(findings, server, &facts.address_source);
        certificate(findings, server, now);
        if let Some(Ok(answer)) = &server.answer {
            clock(findings, server.address.authority(), answer.clock_ahead);
        }
    }
}

fn port(findings: &mut Findings, server: &ServerFacts, source: &str) {
    let place = format!("{} (set by {source})", server.address.authority());
    match (&server.connected, &server.answer) {
        (Err(error), _) => {
            let remedy = remedy(error, &server.address);
            findings.failed(
                Part::Connection,
                format!("{place}: {}", reason(error)),
                remedy,
            );
        }
        (Ok(time), Some(Ok(_))) => {
            findings.ok(
                Part::Connection,
                format!("{place} responds; connecting took {} ms", time.as_millis()),
            );
        }
        (Ok(_), Some(Err(failure))) => {
            let (text, remedy) = no_answer(server, failure);
            findings.failed(Part::Connection, format!("{place} {text}"), remedy);
        }
        (Ok(_), None) => {}
    }
}

fn remedy(error: &io::Error, address: &Address) -> String {
    let authority = address.authority();
    match error.kind() {
        ErrorKind::ConnectionRefused | ErrorKind::NotFound => "no agent listens there: start one \
                                                               with `callboard agent`, or set its \
                                                               address with -http-addr"
            .to_owned(),
        ErrorKind::TimedOut => {
            format!(
                "the host is down, or a firewall drops the packets: open the port of {authority} \
                 for this machine"
            )
        }
        ErrorKind::PermissionDenied => format!("give this user access to {authority}"),
        _ => "check the host name and the network".to_owned(),
    }
}

/// Why a port that accepts connections does not respond to requests.
fn no_answer(server: &ServerFacts, failure: &Failure) -> (String, String) {
    let authority = server.address.authority();
    let cause = failure.causes.last().unwrap_or(&failure.text);
    match (server.address.is_https(), &server.certificate) {
        (false, Some(Ok(_))) => (
            "expects TLS".to_owned(),
            format!("use https://{authority}, with -ca-file for a private CA"),
        ),
        (true, Some(Err(_))) => (
            format!("does not respond over TLS: {cause}"),
            format!("use http://{authority}"),
        ),
        (true, Some(Ok(_))) if cause.contains("CertificateRequired") => (
            "demands a certificate of its clients".to_owned(),
            "set -client-cert and -client-key; `callboard tls cert create -cli` makes them"
                .to_owned(),
        ),
        (true, Some(Ok(_))) => (
            format!("has no acceptable certificate: {cause}"),
            "see TLS below".to_owned(),
        ),
        _ => (
            format!("does not respond: {cause}"),
            "another program may use this port, or the agent hangs: look at its log".to_owned(),
        ),
    }
}

/// Judges the certificate of an HTTPS address: its validity, and then why a request has failed.
fn certificate(findings: &mut Findings, server: &ServerFacts, now: i64) {
    let authority = server.address.authority();
    let (true, Some(Ok(certificate))) = (server.address.is_https(), &server.certificate) else {
        return;
    };

    let end = certificate.end(now);
    // A certificate that is not valid explains a failed request, so nothing more is looked for.
    match certificate.validity(now) {
        Validity::Ended => {
            let text = format!("the certificate of {authority} expired {end}");
            return findings.failed(
                Part::Tls,
                text,
                "replace its file; the agent loads it without a restart",
            );
        }
        Validity::NotYet => {
            let text = format!("the certificate of {authority} is not valid yet");
            return findings.failed(
                Part::Tls,
                text,
                "compare the clocks of this machine and of the agent",
            );
        }
        Validity::EndsSoon => {
            let text = format!("the certificate of {authority} expires {end}");
            findings.warning(
                Part::Tls,
                text,
                "replace its file before; the agent loads it without a restart",
            );
        }
        Validity::Valid => findings.ok(
            Part::Tls,
            format!("the certificate of {authority} is valid until {end}"),
        ),
    }

    // The TLS library's error arrives only as a text.
    let Some(Err(failure)) = &server.answer else {
        return;
    };
    let cause = failure.causes.last().unwrap_or(&failure.text);
    if cause.contains("UnknownIssuer") {
        findings.failed(
            Part::Tls,
            format!("the CA that signed the certificate of {authority} is not trusted"),
            "set -ca-file or CONSUL_CACERT to the file of the CA",
        );
    } else if cause.contains("not valid for name") {
        findings.failed(
            Part::Tls,
            format!(
                "the certificate of {authority} is made for other names: {}",
                certificate.names.join(", ")
            ),
            "set -tls-server-name to one of them, or make a certificate with -additional-dnsname",
        );
    }
}

fn clock(findings: &mut Findings, authority: &str, ahead: Option<i64>) {
    let Some(ahead) = ahead else {
        return findings.skipped(Part::Clock, format!("{authority} does not send its time"));
    };
    let seconds = ahead.abs();
    if seconds < CLOCK_WARNING {
        return findings.ok(
            Part::Clock,
            format!("{authority} and this machine differ by less than {CLOCK_WARNING} s"),
        );
    }
    let direction = if ahead > 0 { "ahead of" } else { "behind" };
    let text =
        format!("the clock of {authority} is {seconds} s {direction} the one of this machine");
    let remedy = "synchronize both with a time server (chrony, systemd-timesyncd)";
    if ahead.unsigned_abs() < TOLERANCE.as_secs() {
        findings.warning(Part::Clock, text, remedy);
    } else {
        findings.failed(Part::Clock, text, remedy);
    }
}
