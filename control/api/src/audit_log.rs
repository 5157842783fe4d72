//! The audit log: one JSON line for each write and each refused request.
//!
//! A line is made of names only. Values, the values of parameters and the texts of errors may contain secrets.

use std::io::Write;
use std::net::IpAddr;

use callboard_cluster::acl::now;
use callboard_proto::NodeName;
use callboard_proto::api::acl::timestamp;
use callboard_proto::text::Text;
use parking_lot::Mutex;
use serde::Serialize;
use tracing::{error, warn};

/// Writes the lines.
pub struct AuditLog(Mutex<Sink>);

struct Sink {
    to: Box<dyn Write + Send>,
    /// The number of lines that could not be written since the last one that could.
    lost: u64,
}

/// How a request ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verdict {
    Ok,
    /// The condition of a write was not met.
    Conflict,
    Refused,
    Failed,
    /// The client left before the response; a write may have taken effect.
    #[default]
    Interrupted,
}

/// One request.
#[derive(Default, Serialize)]
pub(crate) struct AuditLine {
    /// `None` for a Unix socket, and for a request that another node passed on.
    pub(crate) caller: Option<IpAddr>,
    /// The node that passed the request on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) via: Option<NodeName>,
    pub(crate) accessor: Option<Text>,
    pub(crate) method: String,
    pub(crate) route: Option<&'static str>,
    pub(crate) target: String,
    /// The names of the parameters that the route declares.
    pub(crate) parameters: Vec<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) datacenter: Option<String>,
    pub(crate) status: Option<u16>,
    pub(crate) result: Verdict,
}

#[derive(Serialize)]
struct Stamped<'a> {
    time: String,
    #[serde(flatten)]
    line: &'a AuditLine,
    #[serde(skip_serializing_if = "Option::is_none")]
    lost: Option<u64>,
}

impl AuditLog {
    /// Each line is passed to `to` in one call.
    #[must_use]
    pub fn new(to: impl Write + Send + 'static) -> AuditLog {
        AuditLog(Mutex::new(Sink { to: Box::new(to), lost: 0 }))
    }

    /// A failure does not fail the request: a full disk must not keep instances from registering.
    pub(crate) fn write(&self, line: &AuditLine) {
        let mut sink = self.0.lock();
        let lost = Some(sink.lost).filter(|lost| *lost > 0);
        // A failed write may have left a part of its line.
        let mut bytes = if lost.is_some() { vec![b'\n'] } else { Vec::new() };
        serde_json::to_writer(&mut bytes, &Stamped { time: timestamp(now()), line, lost })
            .expect("a line is plain data");
        bytes.push(b'\n');
        let written = sink.to.write_all(&bytes);
        sink.lost = if written.is_ok() { 0 } else { sink.lost + 1 };
        match (written, lost) {
            (Ok(()), Some(lost)) => warn!(lost, "the audit log is written again; lines were lost"),
            (Err(error), None) => {
                error!(
                    error = &error as &dyn std::error::Error,
                    "writing the audit log failed; requests are still served"
                );
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::Arc;

    use super::*;

    /// Full while it has no buffer.
    #[derive(Clone, Default)]
    struct Disk(Arc<Mutex<Option<Vec<u8>>>>);

    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().as_mut().ok_or(io::ErrorKind::StorageFull)?.write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn the_first_line_after_a_failure_counts_the_lost_ones() {
        let disk = Disk::default();
        let log = AuditLog::new(disk.clone());
        (0..3).for_each(|_| log.write(&AuditLine::default()));
        *disk.0.lock() = Some(Vec::new());
        (0..2).for_each(|_| log.write(&AuditLine::default()));
        let bytes = disk.0.lock().take().unwrap();
        let lines = serde_json::Deserializer::from_slice(&bytes).into_iter::<serde_json::Value>();
        assert_eq!(lines.map(|line| line.unwrap()["lost"].as_u64()).collect::<Vec<_>>(), [Some(3), None]);
    }
}
