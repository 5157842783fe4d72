//! The output: a table that is redrawn in a terminal, one line per second elsewhere, and the final
//! report.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use crate::dead::Afterlife;
use crate::fault::Fault;
use crate::instance::Behavior;
use crate::stage::{FIRST, HEALTHY, KILLED, NEW, RELEASED};
use crate::tally::Counts;

/// The width of the bar of the busiest instance.
const BAR: f64 = 12.0;

/// A row of the table: one instance.
pub(crate) struct RowShown {
    pub(crate) id: &'static str,
    /// The calls per second that arrive at it, failed ones included.
    pub(crate) rate: f64,
    /// Its successful responses, by kind of caller.
    pub(crate) calls: [u64; 2],
    pub(crate) registry: &'static str,
    /// The instance's behavior; `None` if it was killed.
    pub(crate) behavior: Option<Behavior>,
}

/// The start of the new instance.
pub(crate) struct Joined {
    /// When its process was started.
    pub(crate) begun: Instant,
    /// When it was registered.
    pub(crate) registered: Instant,
}

/// The content of the report.
pub(crate) struct Report<'a> {
    pub(crate) ran_for: Duration,
    pub(crate) counts: &'a Counts,
    pub(crate) afterlife: Option<[Afterlife; 2]>,
    pub(crate) faults: &'a [Fault],
    pub(crate) joined: Option<Joined>,
    /// Why the release was aborted.
    pub(crate) aborted: Option<String>,
}

/// Writes to standard output.
pub(crate) struct Screen {
    console: String,
    run_for: Option<Duration>,
    terminal: bool,
    // The number of lines of the last table, which the next one replaces.
    drawn: usize,
    notes: Vec<String>,
    greeted: bool,
    // The number of the last interval in which the state was printed.
    interval: u128,
}

impl Screen {
    pub(crate) fn new(control: &str, run_for: Option<Duration>) -> Self {
        Self {
            console: format!("http://{control}/ui/"),
            run_for,
            terminal: io::stdout().is_terminal(),
            drawn: 0,
            notes: Vec::new(),
            greeted: false,
            interval: 0,
        }
    }

    /// Whether the next update is due; true once in each interval.
    pub(crate) fn is_due(&mut self, ran: Duration) -> bool {
        let interval = ran.as_millis() / if self.terminal { 200 } else { 1000 };
        std::mem::replace(&mut self.interval, interval) != interval
    }

    /// Prints an event.
    pub(crate) fn say(&mut self, event: &str) -> io::Result<()> {
        if self.terminal {
            self.notes.push(event.to_owned());
            return Ok(());
        }
        self.greet()?;
        write(&format!("{event}\n"))
    }

    /// Prints the current state.
    pub(crate) fn draw(
        &mut self,
        ran: Duration,
        rows: &[RowShown],
        counts: &Counts,
    ) -> io::Result<()> {
        if self.terminal {
            self.table(ran, rows, counts)
        } else {
            self.line(ran, rows, counts)
        }
    }

    fn table(&mut self, ran: Duration, rows: &[RowShown], counts: &Counts) -> io::Result<()> {
        let of = self
            .run_for
            .map_or(String::new(), |time| format!(" of {} s", time.as_secs()));
        let mut lines = vec![
            format!("console {}    {} s{of}", self.console, ran.as_secs()),
            format!(
                "{:<8} {:>8} {:<12} {:>8} {:>11}   {:<11} process",
                "instance", "calls/s", "", "by SDK", "by sidecar", "registry"
            ),
        ];
        let busiest = rows.iter().map(|row| row.rate).fold(1.0, f64::max);
        for RowShown {
            id,
            rate,
            calls: [sdk, sidecar],
            registry,
            behavior,
        } in rows
        {
            let bar = "#".repeat((rate / busiest * BAR).round() as usize);
            let process = behavior.map_or("killed", Behavior::words);
            lines.push(format!(
                "{id:<8} {rate:>8.0} {bar:<12} {sdk:>8} {sidecar:>11}   {registry:<11} {process}"
            ));
        }
        lines.push(format!(
            "calls {}, failed {}",
            counts.made_in_all(),
            counts.failed_in_all()
        ));
        lines.extend(self.notes.iter().map(|note| format!("- {note}")));
        let mut text = String::new();
        if self.drawn > 0 {
            // Moves the cursor to the first line of the last table.
            text.push_str(&format!("\x1b[{}A", self.drawn));
        }
        for line in &lines {
            // Clears each line before writing it.
            text.push_str(&format!("\r\x1b[2K{line}\n"));
        }
        self.drawn = lines.len();
        write(&text)
    }

    /// Prints the heading of the lines, once.
    fn greet(&mut self) -> io::Result<()> {
        if std::mem::replace(&mut self.greeted, true) {
            return Ok(());
        }
        let ids: Vec<String> = FIRST
            .into_iter()
            .chain([NEW, RELEASED])
            .map(|id| format!("{id:>10}"))
            .collect();
        let legend = "per instance: the calls a second that arrive at it, failed tries included";
        write(&format!(
            "console {}\n{legend}\n time   calls  failed {}\n",
            self.console,
            ids.concat()
        ))
    }

    fn line(&mut self, ran: Duration, rows: &[RowShown], counts: &Counts) -> io::Result<()> {
        self.greet()?;
        let mut text = format!(
            "{:>3} s {:>7} {:>7} ",
            ran.as_secs(),
            counts.made_in_all(),
            counts.failed_in_all()
        );
        for RowShown {
            rate,
            registry,
            behavior,
            ..
        } in rows
        {
            text.push_str(&match behavior {
                None => format!("{:>10}", "killed"),
                Some(_) if *registry != "passing" => format!(" {registry:>9}"),
                Some(Behavior::Works) => format!("{rate:>10.0}"),
                Some(Behavior::Fails) => format!("{:>10}", format!("(500) {rate:.0}")),
                Some(Behavior::Hangs) => format!(" {:>9}", format!("(hang) {rate:.0}")),
            });
        }
        write(&(text + "\n"))
    }

    /// Prints the report.
    pub(crate) fn report(&self, report: &Report<'_>) -> io::Result<()> {
        let counts = report.counts;
        let made = counts.made_in_all();
        let seconds = report.ran_for.as_secs_f64();
        let mut text = format!(
            "\ncalls made    {made} in {seconds:.1} s: {} by SDK, {} by sidecar\ncalls failed  \
             {}: {} by SDK, {} by sidecar\n",
            counts.made[0],
            counts.made[1],
            counts.failed_in_all(),
            counts.failed[0],
            counts.failed[1]
        );
        for why in &counts.failures {
            text.push_str(&format!("  {why}\n"));
        }
        text.push_str("spread        by SDK + by sidecar\n");
        for (id, row) in &counts.instances {
            let [sdk, sidecar] = row.calls;
            text.push_str(&format!("  {id}     {sdk} + {sidecar}\n"));
        }
        if let Some([sdk, sidecar]) = report.afterlife {
            text.push_str(&format!(
                "killed instance {KILLED}: last call after its end\n"
            ));
            let last = sdk
                .chosen_last
                .map_or("never".to_owned(), |last| format!("until {}", since(last)));
            text.push_str(&format!(
                "  by SDK      {last} ({} calls); {}\n",
                sdk.calls,
                fate(&sdk)
            ));
            let last = sidecar.out.map_or("until the end".to_owned(), |out| {
                format!("at most until {}", since(out))
            });
            text.push_str(&format!("  by sidecar  {last}; {}\n", fate(&sidecar)));
            text.push_str(
                "  an ejected instance is probed with single calls; if one fails, it is retried \
                 on another instance
",
            );
        }
        text.extend(report.faults.iter().map(course));
        if let Some(joined) = &report.joined {
            let registered = since(joined.registered.duration_since(joined.begun));
            text.push_str(&format!(
                "new instance {NEW}: registered {registered} after the start of its process
"
            ));
            let first = counts
                .instances
                .get(NEW)
                .map_or([None, None], |row| row.first);
            for (way, first) in ["SDK    ", "sidecar"].into_iter().zip(first) {
                let first = first.map_or("none".to_owned(), |first| {
                    format!(
                        "{} after its registration",
                        since(first.saturating_duration_since(joined.registered))
                    )
                });
                text.push_str(&format!("  by {way}  first call {first}\n"));
            }
        }
        text.extend(
            report
                .aborted
                .iter()
                .map(|reason| format!("release of version 2: aborted by itself\n  {reason}\n")),
        );
        write(&text)
    }
}

/// Describes how the traffic moved during and after a fault.
fn course(fault: &Fault) -> String {
    let title = format!("instance {} that {}", fault.id, fault.behavior.words());
    let Some((_, lasted, calls)) = fault.ended else {
        return format!("{title}: not recovered yet\n");
    };
    let mut text = format!("{title}: calls in those {}\n", since(lasted));
    for (way, name) in ["SDK    ", "sidecar"].into_iter().enumerate() {
        text.push_str(&format!(
            "  by {name}  {}, while {HEALTHY} got {}\n",
            calls.faulty[way], calls.healthy[way]
        ));
    }
    text + &match fault.returned {
        Some(after) => format!(
            "  traffic left it, and was back {} after its recovery\n",
            since(after)
        ),
        None if fault.left => "  traffic left it, and is not back yet\n".to_owned(),
        None => "  traffic was not seen to leave it; a longer run has more calls to compare\n"
            .to_owned(),
    }
}

fn fate(life: &Afterlife) -> String {
    let told =
        |at: Option<Duration>| at.map_or("never".to_owned(), |at| format!("after {}", since(at)));
    format!(
        "ejected {}, critical in the registry {}",
        told(life.aside_first),
        told(life.out)
    )
}

fn since(time: Duration) -> String {
    if time < Duration::from_secs(1) {
        format!("{} ms", time.as_millis())
    } else {
        format!("{:.1} s", time.as_secs_f64())
    }
}

fn write(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}

/// Prints to standard error.
pub(crate) fn print_error(text: &str) {
    // A closed standard error cannot be reported.
    let _ = writeln!(io::stderr(), "{text}");
}
