//! The sequence of events under constant calls: one instance is killed, one returns 500 for a
//! while, one hangs for a while, a new one joins, and the release of a bad version aborts itself.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard::balance::Health;
use callboard::watch::{Member, Snapshot};
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use crate::deployment::{
    Deployment, FAILING, FIRST, HANGING, HEALTHY, Handles, KILLED, NEW, RELEASED, SERVICE,
};
use crate::fault::{Arrivals, Fault};
use crate::instance::Behavior;
use crate::kill_observer::KillObserver;
use crate::load::PlainClient;
use crate::meter::Meter;
use crate::screen::{InstanceRow, Joined, Report, Screen};
use crate::tally::{Counts, Tally};
use crate::{Error, Flags, load};

/// The events, each at a percentage of the time.
const SCRIPT: [(u32, Event); 7] = [
    (10, Event::Kill),
    (20, Event::Break(FAILING, Behavior::Fails)),
    (35, Event::Recover(FAILING)),
    (40, Event::Break(HANGING, Behavior::Hangs)),
    (55, Event::Recover(HANGING)),
    (75, Event::Join),
    (85, Event::Release),
];
/// The time of the script if the demo runs until Ctrl-C.
const OPEN_ENDED: Duration = Duration::from_secs(40);
/// How long the demo goes on after its time while traffic has not returned to a recovered instance,
/// or the release has not ended: the longest ejection.
const OVERTIME: Duration = Duration::from_secs(30);
/// The interval between two measurements.
const TICK: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy)]
enum Event {
    Kill,
    Break(&'static str, Behavior),
    Recover(&'static str),
    Join,
    Release,
}

/// The state of the running demo.
struct Scenario<'a> {
    deployment: &'a mut Deployment,
    handles: Handles,
    screen: Screen,
    meter: Meter,
    /// Ends the callers and the observer.
    stop: CancellationToken,
    kill_observer: Option<KillObserver>,
    faults: Vec<Fault>,
    joined: Option<Joined>,
    is_releasing: bool,
    /// Why the release was aborted.
    aborted: Option<String>,
}

/// Runs until the time is over or `interrupt` completes, and prints the report. Returns whether no
/// call failed.
pub(crate) async fn run(
    deployment: &mut Deployment,
    handles: Handles,
    flags: &Flags,
    interrupt: impl Future<Output = ()>,
) -> Result<bool, Error> {
    let mut scenario = Scenario::new(deployment, handles, flags.run_for);
    let stop = scenario.stop.clone();
    let _stop_on_error = stop.clone().drop_guard();

    let tally = Arc::new(Tally::default());
    let mut callers = load::start(&scenario.handles, flags.callers, flags.every, &tally, &stop)?;
    let ran_for = scenario
        .follow_script(flags.run_for, &tally, interrupt)
        .await?;

    // Calls in flight finish first, because their failures count too.
    stop.cancel();
    while callers.join_next().await.is_some() {}
    let counts = tally.counts();

    scenario.draw(ran_for, &counts)?;
    scenario.screen.report(&Report {
        ran_for,
        counts: &counts,
        reactions: scenario.kill_observer.map(|observer| observer.reactions()),
        faults: &scenario.faults,
        joined: scenario.joined,
        aborted: scenario.aborted,
    })?;

    // A run without calls has proved nothing.
    let both_have_called = counts.made.sdk > 0 && counts.made.sidecar > 0;
    Ok(both_have_called && counts.failed.total() == 0)
}

impl<'a> Scenario<'a> {
    fn new(deployment: &'a mut Deployment, handles: Handles, run_for: Option<Duration>) -> Self {
        let mut meter = Meter::default();
        for (id, address) in &handles.instances {
            meter.add(id, address);
        }

        Self {
            deployment,
            screen: Screen::new(&handles.control, run_for),
            handles,
            meter,
            stop: CancellationToken::new(),
            kill_observer: None,
            faults: Vec::new(),
            joined: None,
            is_releasing: false,
            aborted: None,
        }
    }

    /// Runs the main loop of the demo, while other tasks call the service and count the results in
    /// `tally`. It triggers the events of [`SCRIPT`], such as killing an instance, measures how
    /// many calls each instance receives, and updates the screen.
    ///
    /// Ends after `run_for`, if given, or when `interrupt` (Ctrl-C) completes. Returns how long it
    /// ran.
    async fn follow_script(
        &mut self,
        run_for: Option<Duration>,
        tally: &Tally,
        interrupt: impl Future<Output = ()>,
    ) -> Result<Duration, Error> {
        let started = Instant::now();
        // The script gives the time of each event as a percentage of the run. A run without a time
        // limit spreads the events over the fixed duration `OPEN_ENDED`, and then keeps running.
        let script_duration = run_for.unwrap_or(OPEN_ENDED);
        let one_percent = script_duration / 100;
        let mut script = SCRIPT.into_iter().peekable();

        let mut interrupt = pin!(interrupt);
        let mut tick = interval(TICK);
        // An event may take several ticks. Skip those, instead of measuring in a burst afterwards.
        tick.set_missed_tick_behavior(MissedTickBehavior::Skip);

        loop {
            tokio::select! {
                () = &mut interrupt => break,
                _ = tick.tick() => self.measure().await?,
            }

            // The run is extended by a limited overtime while a release is still in progress, or
            // traffic has not yet returned to a recovered instance. The report can then show how
            // these events ended.
            let elapsed = started.elapsed();
            if run_for.is_some_and(|run_for| elapsed >= run_for + self.overtime()) {
                break;
            }
            if self.screen.is_due(elapsed) {
                self.draw(elapsed, &tally.counts())?;
            }

            // In a short run, several events may be due at one tick.
            while let Some((_, event)) =
                script.next_if(|(percent, _)| elapsed >= one_percent * *percent)
            {
                self.perform(event).await?;
            }
        }

        Ok(started.elapsed())
    }

    /// Returns how long the demo may go on after its time, to show how an event ends.
    fn overtime(&self) -> Duration {
        if self.is_releasing || self.faults.iter().any(Fault::awaits_traffic) {
            OVERTIME
        } else {
            Duration::ZERO
        }
    }

    /// Performs an event, and announces it.
    async fn perform(&mut self, event: Event) -> Result<(), Error> {
        let announcement = match event {
            Event::Kill => {
                self.kill().await?;
                format!("{KILLED} was killed with SIGKILL")
            }
            Event::Break(id, behavior) => {
                self.begin_fault(id, behavior).await?;
                format!("{id} {}; its check still passes", behavior.description())
            }
            Event::Recover(id) => {
                self.end_fault(id).await?;
                format!("{id} has recovered")
            }
            Event::Join => {
                self.join().await?;
                format!("{NEW} has joined")
            }
            Event::Release => {
                self.release_bad_version().await?;
                format!(
                    "callboard release start {SERVICE} -version 2: {RELEASED} gets 1 % of the \
                     calls"
                )
            }
        };

        Ok(self.screen.say(&announcement)?)
    }

    async fn kill(&mut self) -> Result<(), Error> {
        let snapshot = self.handles.watch.snapshot();
        let member =
            find(&snapshot, KILLED).ok_or("the catalog does not contain the instance to kill")?;
        let calls_before = member.stats().calls();

        // The meter would take the missing response for a failure of the demo.
        self.meter.remove(KILLED);
        let killed_at = self.deployment.kill(KILLED).await?;

        self.kill_observer = Some(KillObserver::start(
            &self.handles,
            Arc::clone(member),
            calls_before,
            killed_at,
            &self.stop,
        ));
        Ok(())
    }

    async fn begin_fault(&mut self, id: &'static str, behavior: Behavior) -> Result<(), Error> {
        self.meter.set(id, behavior).await?;
        let fault = Fault::begin(id, behavior, arrivals(&self.meter, id), Instant::now());
        self.faults.push(fault);
        Ok(())
    }

    async fn end_fault(&mut self, id: &str) -> Result<(), Error> {
        self.meter.set(id, Behavior::Works).await?;
        for fault in self.faults.iter_mut().filter(|fault| fault.id == id) {
            fault.end(arrivals(&self.meter, id), Instant::now());
        }
        Ok(())
    }

    async fn join(&mut self) -> Result<(), Error> {
        let begun = Instant::now();
        let address = self
            .deployment
            .start_instance(NEW, &self.handles.control)
            .await?;
        self.joined = Some(Joined {
            begun,
            registered: Instant::now(),
        });

        self.meter.add(NEW, &address);
        Ok(())
    }

    async fn release_bad_version(&mut self) -> Result<(), Error> {
        let control = &self.handles.control;

        // This holds version 2 back, so that its instance gets no calls when it registers.
        self.deployment
            .release(control, "prepare", "-version 2")
            .await?;

        let address = self.deployment.start_instance(RELEASED, control).await?;
        self.meter.add(RELEASED, &address);
        self.meter.set(RELEASED, Behavior::Fails).await?;

        self.deployment
            .release(control, "start", "-version 2 -detach")
            .await?;
        self.is_releasing = true;
        Ok(())
    }

    /// Follows the traffic and the release. Fails if a program exited that was not killed.
    async fn measure(&mut self) -> Result<(), Error> {
        for name in ["control", "sidecar"].into_iter().chain(FIRST) {
            if name != KILLED && self.deployment.is_alive(name) == Some(false) {
                return Err(format!("{name} exited unexpectedly").into());
            }
        }

        self.meter.sample().await?;
        if self.is_releasing {
            self.follow_release().await?;
        }

        for fault in &mut self.faults {
            if let Some(change) = fault.observe(arrivals(&self.meter, fault.id), Instant::now()) {
                self.screen.say(&change)?;
            }
        }
        Ok(())
    }

    async fn follow_release(&mut self) -> Result<(), Error> {
        let mut control = PlainClient::new(&self.handles.control);
        let (_, body) = control.get(&format!("/v1/release/{SERVICE}")).await?;
        let releases: serde_json::Value = serde_json::from_slice(&body)?;

        let current = &releases[0]["Current"];
        if current["State"] == "aborted" {
            self.is_releasing = false;
            self.aborted = current["Reason"].as_str().map(str::to_owned);
            self.screen
                .say("the release has aborted itself; version 2 gets no more calls")?;
        }
        Ok(())
    }

    fn draw(&mut self, elapsed: Duration, counts: &Counts) -> Result<(), Error> {
        let snapshot = self.handles.watch.snapshot();

        // The killed instance keeps its row, and the later ones get theirs when they start.
        let later = [NEW, RELEASED]
            .into_iter()
            .filter(|id| self.meter.behavior(id).is_some());
        let rows: Vec<InstanceRow> = FIRST
            .into_iter()
            .chain(later)
            .map(|id| InstanceRow {
                id,
                rate: self.meter.rate(id),
                calls: counts.responses_of(id).calls,
                registry: health_in_registry(&snapshot, id),
                behavior: self.meter.behavior(id),
            })
            .collect();

        Ok(self.screen.draw(elapsed, &rows, counts)?)
    }
}

fn find<'a>(snapshot: &'a Snapshot, id: &str) -> Option<&'a Arc<Member>> {
    let mut members = snapshot.members().iter();
    members.find(|member| member.endpoint().id() == id)
}

fn health_in_registry(snapshot: &Snapshot, id: &str) -> &'static str {
    match find(snapshot, id).map(|member| member.endpoint().health()) {
        Some(Health::Passing) => "passing",
        Some(Health::Warning) => "warning",
        Some(Health::Critical) => "critical",
        None => "not listed",
    }
}

fn arrivals(meter: &Meter, id: &str) -> Arrivals {
    Arrivals {
        faulty: meter.arrived(id),
        healthy: meter.arrived(HEALTHY),
    }
}
