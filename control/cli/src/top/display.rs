//! A full-screen display: draws frames and reads single key presses.

use std::io::{self, IsTerminal as _, Read as _};

use rustix::termios::{self, LocalModes, OptionalActions, SpecialCodeIndex, Termios};
use tokio::sync::mpsc;

use crate::error::{Failure, Kind};
use crate::output::write_if_read;

/// Holds the terminal, and restores it when dropped.
pub(super) struct Display {
    before: Termios,
    /// The typed bytes, with Ctrl-C as 3; closed when the terminal is gone.
    pub(super) keys: mpsc::Receiver<u8>,
}

impl Display {
    /// Whether input and output are a terminal that can move its cursor.
    pub(super) fn is_available() -> bool {
        let moves = std::env::var_os("TERM").is_some_and(|name| name != "dumb");
        moves && io::stdin().is_terminal() && io::stdout().is_terminal()
    }

    /// Switches to the alternate screen, without cursor, echo and line wrapping.
    pub(super) fn open() -> Result<Self, Failure> {
        let failed = |error| {
            Failure::caused_by(
                Kind::Failed,
                "setting up the terminal",
                &io::Error::from(error),
            )
        };
        let before = termios::tcgetattr(io::stdin()).map_err(failed)?;
        let mut modes = before.clone();
        modes.local_modes -= LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG;
        modes.special_codes[SpecialCodeIndex::VMIN] = 1;
        termios::tcsetattr(io::stdin(), OptionalActions::Now, &modes).map_err(failed)?;
        let (typed, keys) = mpsc::channel(16);
        // A thread, not a blocking task: the runtime would wait for the next key before the process
        // ends.
        std::thread::spawn(move || {
            io::stdin()
                .lock()
                .bytes()
                .map_while(Result::ok)
                .try_for_each(|key| typed.blocking_send(key))
        });
        let display = Self { before, keys };
        write_if_read(b"\x1b[?1049h\x1b[?25l\x1b[?7l")?;
        Ok(display)
    }

    /// The number of lines.
    pub(super) fn height() -> usize {
        let lines = termios::tcgetwinsize(io::stdout()).map_or(0, |size| usize::from(size.ws_row));
        if lines == 0 { 24 } else { lines }
    }

    /// Draws a text over the last one, as far as it fits above a footer in the last line.
    pub(super) fn draw(text: &str, footer: &str) -> Result<(), Failure> {
        let lines = text
            .lines()
            .chain(std::iter::repeat(""))
            .take(Self::height() - 1)
            .chain([footer]);
        let frame = lines.collect::<Vec<_>>().join("\n\x1b[K");
        write_if_read(format!("\x1b[H\x1b[K{frame}").as_bytes()).map(drop)
    }
}

impl Drop for Display {
    fn drop(&mut self) {
        // These fail only if the terminal is gone.
        let _ = write_if_read(b"\x1b[?7h\x1b[?25h\x1b[?1049l");
        let _ = termios::tcsetattr(io::stdin(), OptionalActions::Now, &self.before);
    }
}
