//! The output: a table that is redrawn in a terminal, one line per second elsewhere, and the final
//! report.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use crate::caller_kind::{CallerKind, PerCaller};
use crate::deployment::{FIRST, HEALTHY, KILLED, NEW, RELEASED};
use crate::fault::Fault;
use crate::instance::Behavior;
use crate::kill_observer::Reaction;
use crate::tally::Counts;

/// The width of the bar of the busiest instance.
const BAR_WIDTH: f64 = 12.0;

/// A row of the table: one instance.
pub(crate) struct InstanceRow {
    pub(crate) id: &'static str,
    /// The calls per second that arrive at it, failed ones included.
    pub(crate) rate: f64,
    /// Its successful responses.
    pub(crate) calls: PerCaller<u64>,
    /// Its health as the registry lists it.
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
    /// The reactions to the kill, if the run came that far.
    pub(crate) reactions: Option<PerCaller<Reaction>>,
    pub(crate) faults: &'a [Fault],
    pub(crate) joined: Option<Joined>,
    /// Why the release was aborted.
    pub(crate) aborted: Option<String>,
}

/// Writes to standard output.
pub(crate) struct Screen {
    console: String,
    run_for: Option<Duration>,
    is_terminal: bool,
    /// The number of lines of the last table, which the next one replaces.
    lines_drawn: usize,
    /// The events so far, which a terminal shows below the table.
    events: Vec<String>,
    has_heading: bool,
    /// The number of the last interval in which the state was printed.
    last_interval: u128,
}

impl Screen {
    pub(crate) fn new(control: &str, run_for: Option<Duration>) -> Self {
        Self {
            console: format!("http://{control}/ui/"),
            run_for,
            is_terminal: io::stdout().is_terminal(),
            lines_drawn: 0,
            events: Vec::new(),
            has_heading: false,
            last_interval: 0,
        }
    }

    /// Whether the next update is due; true once in each interval.
    pub(crate) fn is_due(&mut self, elapsed: Duration) -> bool {
        let interval_ms = if self.is_terminal { 200 } else { 1000 };
        let interval = elapsed.as_millis() / interval_ms;

        let is_due = interval != self.last_interval;
        self.last_interval = interval;
        is_due
    }

    /// Prints an event.
    pub(crate) fn say(&mut self, event: &str) -> io::Result<()> {
        if self.is_terminal {
            self.events.push(event.to_owned());
            return Ok(());
        }
        self.print_heading_once()?;
        write(&format!("{event}\n"))
    }

    /// Prints the current state.
    pub(crate) fn draw(
        &mut self,
        elapsed: Duration,
        rows: &[InstanceRow],
        counts: &Counts,
    ) -> io::Result<()> {
        if self.is_terminal {
            let table = self.table(elapsed, rows, counts);
            return self.redraw(&table);
        }
        self.print_heading_once()?;
        write(&line(elapsed, rows, counts))
    }

    /// Returns the lines that a terminal shows.
    fn table(&self, elapsed: Duration, rows: &[InstanceRow], counts: &Counts) -> Vec<String> {
        let of_total = match self.run_for {
            Some(run_for) => format!(" of {} s", run_for.as_secs()),
            None => String::new(),
        };
        let mut lines = vec![
            format!(
                "console {}    {} s{of_total}",
                self.console,
                elapsed.as_secs()
            ),
            format!(
                "{:<8} {:>8} {:<12} {:>8} {:>11}   {:<11} process",
                "instance", "calls/s", "", "by SDK", "by sidecar", "registry"
            ),
        ];

        // At least 1, because the bars are relative to it.
        let highest_rate = rows.iter().map(|row| row.rate).fold(1.0, f64::max);
        lines.extend(rows.iter().map(|row| row.table_line(highest_rate)));

        lines.push(format!(
            "calls {}, failed {}",
            counts.made.total(),
            counts.failed.total()
        ));
        lines.extend(self.events.iter().map(|event| format!("- {event}")));
        lines
    }

    /// Writes the lines over those of the last table.
    fn redraw(&mut self, lines: &[String]) -> io::Result<()> {
        const CLEAR_LINE: &str = "\r\x1b[2K";

        let mut text = String::new();
        if self.lines_drawn > 0 {
            let cursor_up = format!("\x1b[{}A", self.lines_drawn);
            text.push_str(&cursor_up);
        }
        for line in lines {
            text.push_str(&format!("{CLEAR_LINE}{line}\n"));
        }

        self.lines_drawn = lines.len();
        write(&text)
    }

    /// Prints the heading of the lines that are not for a terminal.
    fn print_heading_once(&mut self) -> io::Result<()> {
        if self.has_heading {
            return Ok(());
        }
        self.has_heading = true;

        let ids = FIRST.into_iter().chain([NEW, RELEASED]);
        let columns: String = ids.map(|id| format!("{id:>10}")).collect();
        let legend = "per instance: the calls a second that arrive at it, failed tries included";
        write(&format!(
            "console {}\n{legend}\n time   calls  failed {columns}\n",
            self.console
        ))
    }

    /// Prints the report, with a part for each event that has happened.
    pub(crate) fn report(&self, report: &Report<'_>) -> io::Result<()> {
        let mut lines = vec![String::new()];
        lines.extend(describe_calls(report.counts, report.ran_for));

        if let Some(reactions) = &report.reactions {
            lines.extend(describe_kill(reactions));
        }
        lines.extend(report.faults.iter().flat_map(describe_fault));
        if let Some(joined) = &report.joined {
            lines.extend(describe_join(joined, report.counts));
        }
        if let Some(reason) = &report.aborted {
            lines.push("release of version 2: aborted by itself".to_owned());
            lines.push(format!("  {reason}"));
        }

        write(&(lines.join("\n") + "\n"))
    }
}

impl InstanceRow {
    fn table_line(&self, highest_rate: f64) -> String {
        let Self {
            id, rate, registry, ..
        } = self;
        let PerCaller { sdk, sidecar } = self.calls;
        let bar = "#".repeat((rate / highest_rate * BAR_WIDTH).round() as usize);
        let process = self.behavior.map_or("killed", Behavior::description);
        format!("{id:<8} {rate:>8.0} {bar:<12} {sdk:>8} {sidecar:>11}   {registry:<11} {process}")
    }

    /// The instance's column in a line that is not for a terminal.
    fn cell(&self) -> String {
        let Self { rate, registry, .. } = self;
        match self.behavior {
            None => format!("{:>10}", "killed"),
            Some(_) if *registry != "passing" => format!(" {registry:>9}"),
            Some(Behavior::Works) => format!("{rate:>10.0}"),
            Some(Behavior::Fails) => format!("{:>10}", format!("(500) {rate:.0}")),
            Some(Behavior::Hangs) => format!(" {:>9}", format!("(hang) {rate:.0}")),
        }
    }
}

/// Returns the state as one line, for output that is not a terminal.
fn line(elapsed: Duration, rows: &[InstanceRow], counts: &Counts) -> String {
    let seconds = elapsed.as_secs();
    let made = counts.made.total();
    let failed = counts.failed.total();
    let cells: String = rows.iter().map(InstanceRow::cell).collect();
    format!("{seconds:>3} s {made:>7} {failed:>7} {cells}\n")
}

fn describe_calls(counts: &Counts, ran_for: Duration) -> Vec<String> {
    let Counts { made, failed, .. } = counts;
    let seconds = ran_for.as_secs_f64();

    let mut lines = vec![
        format!(
            "calls made    {} in {seconds:.1} s: {}",
            made.total(),
            by_caller(*made)
        ),
        format!("calls failed  {}: {}", failed.total(), by_caller(*failed)),
    ];
    lines.extend(counts.failures.iter().map(|failure| format!("  {failure}")));

    lines.push("spread        by SDK + by sidecar".to_owned());
    for (id, responses) in &counts.instances {
        let PerCaller { sdk, sidecar } = responses.calls;
        lines.push(format!("  {id}     {sdk} + {sidecar}"));
    }
    lines
}

fn by_caller(calls: PerCaller<u64>) -> String {
    format!("{} by SDK, {} by sidecar", calls.sdk, calls.sidecar)
}

fn describe_kill(PerCaller { sdk, sidecar }: &PerCaller<Reaction>) -> [String; 4] {
    let sdk_last_call = match sdk.last_call {
        Some(last_call) => format!("until {}", duration(last_call)),
        None => "never".to_owned(),
    };
    // The sidecar does not report single calls, but it sends none to a critical instance.
    let sidecar_last_call = match sidecar.critical {
        Some(critical) => format!("at most until {}", duration(critical)),
        None => "until the end".to_owned(),
    };

    [
        format!("killed instance {KILLED}: last call after its end"),
        format!("  by SDK      {sdk_last_call} ({} calls); {}", sdk.calls, describe_reaction(sdk)),
        format!("  by sidecar  {sidecar_last_call}; {}", describe_reaction(sidecar)),
        "  an ejected instance is probed with single calls; if one fails, it is retried on another \
         instance"
            .to_owned(),
    ]
}

fn describe_reaction(reaction: &Reaction) -> String {
    let ejected = after(reaction.ejected);
    let critical = after(reaction.critical);
    format!("ejected {ejected}, critical in the registry {critical}")
}

/// Returns the lines of the demo's final report about one injected fault, during which an instance
/// returned 500 or hung. They show whether the callers avoided the instance, and how soon after its
/// recovery they used it again.
fn describe_fault(fault: &Fault) -> Vec<String> {
    let title = format!(
        "instance {} that {}",
        fault.id,
        fault.behavior.description()
    );
    let Some(recovery) = fault.recovery else {
        return vec![format!("{title}: not recovered yet")];
    };

    // For example "instance hello-c that hangs: calls in those 6.0 s". One line follows for the SDK
    // and one for the sidecar, with their calls to this instance and, to compare, to a healthy one.
    let mut lines = vec![format!(
        "{title}: calls in those {}",
        duration(recovery.lasted)
    )];
    for kind in CallerKind::ALL {
        let name = kind.name();
        let faulty = recovery.calls.faulty[kind];
        let healthy = recovery.calls.healthy[kind];
        lines.push(format!(
            "  by {name:<7}  {faulty}, while {HEALTHY} got {healthy}"
        ));
    }

    // `left` says whether the callers were seen to avoid the instance. `returned` is the time from
    // its recovery until they used it again.
    lines.push(match fault.returned {
        Some(time) => format!(
            "  traffic left it, and was back {} after its recovery",
            duration(time)
        ),
        None if fault.left => "  traffic left it, and is not back yet".to_owned(),
        None => {
            "  traffic was not seen to leave it; a longer run has more calls to compare".to_owned()
        }
    });
    lines
}

fn describe_join(joined: &Joined, counts: &Counts) -> Vec<String> {
    let startup = duration(joined.registered.duration_since(joined.begun));
    let mut lines = vec![format!(
        "new instance {NEW}: registered {startup} after the start of its process"
    )];

    let responses = counts.responses_of(NEW);
    for kind in CallerKind::ALL {
        let first_call = match responses.first[kind] {
            Some(at) => {
                // A call may arrive before the demo has read that the instance is registered.
                let delay = at.saturating_duration_since(joined.registered);
                format!("{} after its registration", duration(delay))
            }
            None => "none".to_owned(),
        };
        lines.push(format!("  by {:<7}  first call {first_call}", kind.name()));
    }
    lines
}

fn after(time: Option<Duration>) -> String {
    match time {
        Some(time) => format!("after {}", duration(time)),
        None => "never".to_owned(),
    }
}

fn duration(time: Duration) -> String {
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
