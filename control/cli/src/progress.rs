//! Progress of long operations: a bar on a terminal, a few lines elsewhere.

use std::io::IsTerminal as _;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::output::print_note;

/// The unit of progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// Bytes.
    Bytes,
    /// A number of items.
    Items,
}

/// Shows progress on standard error.
#[derive(Debug)]
pub struct Progress {
    bar: ProgressBar,
    what: &'static str,
    total: Option<u64>,
    done: u64,
    // Without a terminal: how many steps of 10 % have been printed.
    printed: Option<u64>,
}

impl Progress {
    /// Starts the display; the total may be unknown.
    pub fn new(what: &'static str, total: Option<u64>, unit: Unit) -> Self {
        let terminal = std::io::stderr().is_terminal();
        let target = if terminal {
            ProgressDrawTarget::stderr()
        } else {
            ProgressDrawTarget::hidden()
        };
        let bar = ProgressBar::with_draw_target(total, target).with_message(what);
        let template = match (total, unit) {
            (Some(_), Unit::Bytes) => "{msg} [{bar:40}] {bytes}/{total_bytes} {eta}",
            (Some(_), Unit::Items) => "{msg} [{bar:40}] {pos}/{len} {eta}",
            (None, Unit::Bytes) => "{msg} {spinner} {bytes} {bytes_per_sec}",
            (None, Unit::Items) => "{msg} {spinner} {pos}",
        };
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        bar.enable_steady_tick(Duration::from_millis(200));
        Self {
            bar,
            what,
            total,
            done: 0,
            printed: (!terminal).then_some(0),
        }
    }

    /// Adds progress.
    pub fn add(&mut self, count: u64) {
        self.done += count;
        self.bar.set_position(self.done);
        if let (Some(printed), Some(total @ 1..)) = (&mut self.printed, self.total) {
            let tenths = self.done.saturating_mul(10) / total;
            if tenths > *printed {
                *printed = tenths;
                print_note(format!("{}: {}%", self.what, tenths * 10));
            }
        }
    }

    /// Removes the bar.
    pub fn end(self) {
        self.bar.finish_and_clear();
    }
}
