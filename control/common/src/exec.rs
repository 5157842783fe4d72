//! The keys and formats of remote execution, as Consul defines them. Pure.
//!
//! An announcement is the payload of an event, a job is the value of a key, and all results are
//! keys below the job's prefix. Field names in JSON are matched without regard to case, as Go does.

use callboard_proto::api::decode::{DecodeError, Unknown, from_slice};
use callboard_proto::api::kv::Base64;
use callboard_proto::kv::KEY_MAX;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

/// The default prefix of the keys.
pub const PREFIX: &str = "_rexec";
const JOB: &str = "job";
const ACK: &str = "ack";
const OUT: &str = "out";
const EXIT: &str = "exit";
/// The number of hexadecimal digits in the key of an output piece.
const DIGITS: usize = 5;

/// Why an announcement or a job is rejected. Names the field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// The input is not JSON, or has the wrong structure.
    #[error("{0}")]
    Shape(String),
    /// A field has an invalid value.
    #[error("{field}: {reason}")]
    Field {
        /// The field.
        field: &'static str,
        /// Why the value is invalid.
        reason: &'static str,
    },
}

impl From<DecodeError> for ProtocolError {
    fn from(error: DecodeError) -> ProtocolError {
        ProtocolError::Shape(error.detail())
    }
}

/// The payload of the event: where the job is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JobCall {
    /// The prefix of all keys.
    pub prefix: String,
    /// The session that holds the keys.
    pub session: String,
    /// SHA-256 of the job's value. It prevents a client that may write keys but not fire events
    /// from replacing the job. Empty if the caller sends none, as `consul exec` does; Consul's
    /// agents ignore the field.
    #[serde(skip_serializing_if = "Base64::is_empty")]
    pub digest: Base64,
}

impl JobCall {
    /// Parses a payload.
    ///
    /// # Errors
    /// See [`ProtocolError`].
    pub fn read(payload: &[u8]) -> Result<JobCall, ProtocolError> {
        let call: JobCall = from_slice(payload, Unknown::Ignore)?;
        let fault = |field, reason| Err(ProtocolError::Field { field, reason });
        if call.session.is_empty() || call.session.contains('/') {
            return fault("Session", "not a session id");
        }
        // Leave room for the longest node name and the parts below it.
        if call.prefix.len() + call.session.len() > KEY_MAX / 2 {
            return fault("Prefix", "too long for a key");
        }
        Ok(call)
    }

    /// Adds the digest of the job's value.
    #[must_use]
    pub fn with_digest(mut self, job: &[u8]) -> JobCall {
        self.digest = Base64(digest(&SHA256, job).as_ref().to_vec());
        self
    }

    /// Whether the job's value matches the digest; true without a digest.
    #[must_use]
    pub fn matches(&self, job: &[u8]) -> bool {
        self.digest.is_empty() || self.digest.0 == digest(&SHA256, job).as_ref()
    }

    /// The names of the job's keys.
    #[must_use]
    pub fn keys(&self) -> JobKeys {
        let prefix = self.prefix.trim_end_matches('/');
        let folder = if prefix.is_empty() {
            String::new()
        } else {
            format!("{prefix}/")
        };
        JobKeys {
            folder: format!("{folder}{}/", self.session),
        }
    }
}

/// The command to run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Job {
    /// A shell command line.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub command: String,
    /// A program with its arguments; takes precedence over the other fields.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    /// A script file; takes precedence over the command line.
    #[serde(skip_serializing_if = "Base64::is_empty")]
    pub script: Base64,
    /// How long the caller waits without any output, in nanoseconds.
    pub wait: i64,
}

impl Job {
    /// Parses the value of a job's key.
    ///
    /// # Errors
    /// See [`ProtocolError`].
    pub fn read(value: &[u8]) -> Result<Job, ProtocolError> {
        let job: Job = from_slice(value, Unknown::Ignore)?;
        if job.command.is_empty() && job.args.is_empty() && job.script.is_empty() {
            return Err(ProtocolError::Field {
                field: "Command",
                reason: "no command given",
            });
        }
        Ok(job)
    }
}

/// The names of the keys of one job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobKeys {
    folder: String,
}

/// A result of one node, as a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// The node has accepted the job.
    Ack,
    /// A piece of output; an empty one means that the program is still running.
    Out(u32),
    /// The exit code, in decimal digits.
    Exit,
}

impl JobKeys {
    /// The number of output pieces that the keys can number.
    pub const PIECES: u32 = 1 << (4 * DIGITS);

    /// The prefix of all keys of the job.
    #[must_use]
    pub fn folder(&self) -> &str {
        &self.folder
    }

    /// The key of the job.
    #[must_use]
    pub fn job(&self) -> String {
        format!("{}{JOB}", self.folder)
    }

    /// A key of a node.
    #[must_use]
    pub fn key(&self, node: &str, part: Part) -> String {
        let folder = &self.folder;
        match part {
            Part::Ack => format!("{folder}{node}/{ACK}"),
            Part::Out(number) => format!("{folder}{node}/{OUT}/{number:0DIGITS$x}"),
            Part::Exit => format!("{folder}{node}/{EXIT}"),
        }
    }

    /// Parses the key of a node; `None` for other keys.
    #[must_use]
    pub fn read<'a>(&self, key: &'a str) -> Option<(&'a str, Part)> {
        let (rest, last) = key.strip_prefix(&self.folder)?.rsplit_once('/')?;
        let (node, part) = match last {
            ACK => (rest, Part::Ack),
            EXIT => (rest, Part::Exit),
            number => {
                let (node, divider) = rest.rsplit_once('/')?;
                let is_plain =
                    divider == OUT && number.bytes().all(|byte| byte.is_ascii_hexdigit());
                let number = u32::from_str_radix(number, 16).ok().filter(|_| is_plain)?;
                (node, Part::Out(number))
            }
        };
        (!node.is_empty()).then_some((node, part))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn keys_of(prefix: &str) -> JobKeys {
        JobCall {
            prefix: prefix.to_owned(),
            session: "s".to_owned(),
            ..JobCall::default()
        }
        .keys()
    }

    #[test]
    fn keys_are_equal_to_consuls() {
        let keys = keys_of("_rexec");
        assert_eq!(keys.job(), "_rexec/s/job");
        assert_eq!(keys.key("n1", Part::Ack), "_rexec/s/n1/ack");
        assert_eq!(keys.key("n1", Part::Out(26)), "_rexec/s/n1/out/0001a");
        assert_eq!(keys.key("n1", Part::Exit), "_rexec/s/n1/exit");
        assert_eq!(keys_of("a/b//").job(), "a/b/s/job");
        assert_eq!(keys_of("").job(), "s/job");
    }

    #[test]
    fn other_keys_are_ignored() {
        let keys = keys_of("_rexec");
        for key in [
            "_rexec/s/job",
            "_rexec/s/",
            "_rexec/s/n1/out/xyz",
            "_rexec/s/n1/out/+1",
            "_rexec/s//ack",
            "_rexec/t/n1/ack",
            "",
            "ack",
        ] {
            assert_eq!(keys.read(key), None, "{key}");
        }
    }

    #[test]
    fn jobs_have_gos_json_format() {
        let written = |job: &Job| serde_json::to_string(job).unwrap();
        let line = Job {
            command: "uptime".to_owned(),
            wait: 1_000_000_000,
            ..Job::default()
        };
        assert_eq!(written(&line), r#"{"Command":"uptime","Wait":1000000000}"#);
        let words = Job {
            args: vec!["echo".to_owned(), "a".to_owned()],
            ..Job::default()
        };
        assert_eq!(written(&words), r#"{"Args":["echo","a"],"Wait":0}"#);
        let script = Job {
            script: Base64(b"#!/bin/sh\n".to_vec()),
            ..Job::default()
        };
        assert_eq!(
            written(&script),
            r#"{"Script":"IyEvYmluL3NoCg==","Wait":0}"#
        );
        for job in [line, words, script] {
            assert_eq!(Job::read(written(&job).as_bytes()), Ok(job));
        }
        let call = JobCall {
            prefix: "_rexec".to_owned(),
            session: "s".to_owned(),
            ..JobCall::default()
        };
        assert_eq!(
            serde_json::to_string(&call).unwrap(),
            r#"{"Prefix":"_rexec","Session":"s"}"#
        );
    }

    #[test]
    fn a_call_can_contain_the_digest_of_its_job() {
        let read = |text: &str| JobCall::read(text.as_bytes()).unwrap();
        let any = read(r#"{"Prefix":"_rexec","Session":"s"}"#);
        assert!(any.matches(b"abc") && any.matches(b""));
        let written = serde_json::to_string(&any.with_digest(b"abc")).unwrap();
        // The digest of FIPS 180-2, appendix B.1.
        let digest = "ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=";
        assert_eq!(
            written,
            format!(r#"{{"Prefix":"_rexec","Session":"s","Digest":"{digest}"}}"#)
        );
        let one = read(&written);
        assert!(one.matches(b"abc") && !one.matches(b"abd") && !one.matches(b""));
        assert!(
            !read(r#"{"Session":"s","Digest":"ungW"}"#).matches(b"abc"),
            "half a digest is another"
        );
    }

    #[test]
    fn the_invalid_field_is_named() {
        let job = |text: &str| Job::read(text.as_bytes()).unwrap_err().to_string();
        assert_eq!(job("{}"), "Command: no command given");
        assert_eq!(
            job(r#"{"command":null,"Args":null}"#),
            "Command: no command given"
        );
        assert!(job(r#"{"Wait":"soon"}"#).starts_with("Wait: "));
        assert!(job(r#"{"Args":[1]}"#).starts_with("Args.0: "));
        assert!(job(r#"{"Script":"?"}"#).starts_with("Script: illegal base64"));
        let call = |text: &str| JobCall::read(text.as_bytes()).unwrap_err().to_string();
        assert!(call("").contains("empty"));
        assert_eq!(call(r#"{"Prefix":"a"}"#), "Session: not a session id");
        assert_eq!(call(r#"{"Session":"a/b"}"#), "Session: not a session id");
        assert!(
            call(&format!(
                r#"{{"Prefix":"{}","Session":"s"}}"#,
                "a".repeat(KEY_MAX)
            ))
            .starts_with("Prefix: ")
        );
    }

    fn part() -> impl Strategy<Value = Part> {
        prop_oneof![
            Just(Part::Ack),
            Just(Part::Exit),
            (0..JobKeys::PIECES).prop_map(Part::Out)
        ]
    }

    proptest! {
        #[test]
        fn a_key_can_be_parsed_again(prefix in "[a-z/]{0,8}", node in "[a-zA-Z0-9._-]{1,12}", part in part()) {
            let keys = keys_of(&prefix);
            let key = keys.key(&node, part);
            prop_assert_eq!(keys.read(&key), Some((node.as_str(), part)));
        }

        #[test]
        fn output_pieces_are_ordered_by_their_keys(one in 0..JobKeys::PIECES, two in 0..JobKeys::PIECES) {
            let keys = keys_of("p");
            let key = |number| keys.key("n", Part::Out(number));
            prop_assert_eq!(one.cmp(&two), key(one).cmp(&key(two)));
        }

        #[test]
        fn arbitrary_input_is_rejected(bytes: Vec<u8>, key: String) {
            prop_assert!(JobCall::read(&bytes).is_err());
            prop_assert!(Job::read(&bytes).is_err());
            prop_assert_eq!(keys_of("p").read(&key), None);
        }

        #[test]
        fn a_cut_announcement_or_job_is_rejected(cut: prop::sample::Index) {
            let call = br#"{"Prefix":"_rexec","Session":"s"}"#;
            prop_assert!(JobCall::read(call).is_ok());
            prop_assert!(JobCall::read(&call[..cut.index(call.len())]).is_err());

            let job = br#"{"Command":"uptime","Wait":1000000000}"#;
            prop_assert!(Job::read(job).is_ok());
            prop_assert!(Job::read(&job[..cut.index(job.len())]).is_err());
        }

        #[test]
        fn a_key_with_an_unknown_last_part_is_rejected(last in "[g-z][a-z]{4,8}") {
            let keys = keys_of("p");
            for key in [format!("p/s/n1/{last}"), format!("p/s/n1/out/{last}")] {
                prop_assert_eq!(keys.read(&key), None);
            }
        }
    }
}
