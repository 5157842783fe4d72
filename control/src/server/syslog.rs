//! Sends log lines to the local syslog daemon, which adds the time.
//!
//! A daemon that is absent or stalls does not stop the node. The number of lost lines is reported
//! when it is back.

use std::io::{self, Write as _};
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use parking_lot::Mutex;
use tracing::Level;

use crate::config::SyslogSettings;

/// How long a line waits for a busy daemon. After a lost line, none waits.
const WAIT: Duration = Duration::from_millis(200);

/// A socket without a connection, so that a restart of the daemon needs no handling.
pub(crate) struct Syslog {
    settings: SyslogSettings,
    socket: UnixDatagram,
    lost: Mutex<u64>,
}

impl Syslog {
    pub(crate) fn open(settings: &SyslogSettings) -> io::Result<Syslog> {
        let socket = UnixDatagram::unbound()?;
        socket.set_write_timeout(Some(WAIT))?;
        Ok(Syslog {
            settings: settings.clone(),
            socket,
            lost: Mutex::new(0),
        })
    }

    pub(crate) fn write(&self, level: Level, line: &str) -> io::Result<()> {
        let mut lost = self.lost.lock();
        if *lost > 0
            && self
                .send(
                    Level::WARN,
                    &format!("{lost} log lines did not reach syslog"),
                )
                .is_ok()
        {
            *lost = 0;
            self.socket.set_nonblocking(false)?;
        }
        let Err(error) = self.send(level, line) else {
            return Ok(());
        };
        *lost += 1;
        if *lost == 1 {
            self.socket.set_nonblocking(true)?;
            writeln!(
                io::stderr(),
                "warning: enable_syslog: writing to {}: {error}; retrying",
                self.settings.socket.display()
            )?;
        }
        Ok(())
    }

    fn send(&self, level: Level, line: &str) -> io::Result<usize> {
        // Consul's severities, for which existing rules of the daemon are written.
        let severity = match level {
            Level::ERROR => 3,
            Level::WARN => 4,
            Level::INFO => 5,
            Level::DEBUG => 6,
            _ => 7,
        };
        let SyslogSettings {
            socket,
            facility,
            tag,
        } = &self.settings;
        let message = format!(
            "<{}>{tag}[{}]: {}",
            facility * 8 + severity,
            std::process::id(),
            line.trim_end()
        );
        self.socket.send_to(message.as_bytes(), socket)
    }
}
