//! The sequence of events under constant calls: one instance is killed, one returns 500 for a
//! while, one hangs for a while, a new one joins, and the release of a bad version aborts itself.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard::endpoint::Health;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use crate::dead::Dead;
use crate::fault::{Arrivals, Fault};
use crate::instance::Behavior;
use crate::meter::Meter;
use crate::screen::{Joined, Report, RowShown, Screen};
use crate::stage::{FAILING, FIRST, HANGING, HEALTHY, KILLED, NEW, Open, RELEASED, SERVICE, Stage};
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
struct Play<'a> {
    stage: &'a mut Stage,
    open: Open,
    screen: Screen,
    meter: Meter,
    stop: CancellationToken,
    dead: Option<Dead>,
    faults: Vec<Fault>,
    joined: Option<Joined>,
    is_releasing: bool,
    /// Why the release was aborted.
    aborted: Option<String>,
}

/// Runs until the time is over or `told` completes. Returns whether no call failed.
pub(crate) async fn run(
    stage: &mut Stage,
    flags: &Flags,
    told: impl Future<Output = ()>,
) -> Result<bool, Error> {
    let open = stage.ways()?;
    let screen = Screen::new(&open.control, flags.run_for);
    let mut meter = Meter::default();
    open.instances
        .iter()
        .for_each(|(id, address)| meter.add(id, address));
    let tally = Arc::new(Tally::default());
    let stop = CancellationToken::new();
    let _stop_on_error = stop.clone().drop_guard();
    let mut callers = load::start(&open, flags.callers, flags.every, &tally, &stop)?;
    let mut play = Play {
        stage,
        open,
        screen,
        meter,
        stop,
        dead: None,
        faults: Vec::new(),
        joined: None,
        is_releasing: false,
        aborted: None,
    };

    let started = Instant::now();
    let length = flags.run_for.unwrap_or(OPEN_ENDED);
    let mut script = SCRIPT.into_iter().peekable();
    let mut tick = interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut told = pin!(told);
    loop {
        tokio::select! {
            () = &mut told => break,
            _ = tick.tick() => play.measure().await?,
        }
        let ran = started.elapsed();
        let overtime = if play.is_releasing || play.faults.iter().any(Fault::awaits_traffic) {
            OVERTIME
        } else {
            Duration::ZERO
        };
        if flags.run_for.is_some_and(|time| ran >= time + overtime) {
            break;
        }
        if play.screen.is_due(ran) {
            play.draw(ran, &tally.counts())?;
        }
        while let Some((_, event)) = script.next_if(|(percent, _)| ran >= length / 100 * *percent) {
            play.perform(event).await?;
        }
    }

    let ran_for = started.elapsed();
    play.stop.cancel();
    while callers.join_next().await.is_some() {}
    let counts = tally.counts();
    play.draw(ran_for, &counts)?;
    let afterlife = play.dead.map(|dead| dead.seen());
    play.screen.report(&Report {
        ran_for,
        counts: &counts,
        afterlife,
        faults: &play.faults,
        joined: play.joined,
        aborted: play.aborted,
    })?;
    Ok(counts.failed_in_all() == 0 && counts.made.iter().all(|made| *made > 0))
}

impl Play<'_> {
    async fn perform(&mut self, event: Event) -> Result<(), Error> {
        let news = match event {
            Event::Kill => {
                self.dead = Some(self.kill().await?);
                format!("{KILLED} was killed with SIGKILL")
            }
            Event::Break(id, behavior) => {
                self.meter.set(id, behavior).await?;
                self.faults.push(Fault::begin(
                    id,
                    behavior,
                    arrivals(&self.meter, id),
                    Instant::now(),
                ));
                format!("{id} {}; its check still passes", behavior.words())
            }
            Event::Recover(id) => {
                self.meter.set(id, Behavior::Works).await?;
                for fault in self.faults.iter_mut().filter(|fault| fault.id == id) {
                    fault.end(arrivals(&self.meter, id), Instant::now());
                }
                format!("{id} has recovered")
            }
            Event::Join => {
                let begun = Instant::now();
                let address = self.stage.instance(NEW, &self.open.control).await?;
                self.joined = Some(Joined {
                    begun,
                    registered: Instant::now(),
                });
                self.meter.add(NEW, &address);
                format!("{NEW} has joined")
            }
            Event::Release => {
                self.stage.release("prepare", "-version 2").await?;
                let address = self.stage.instance(RELEASED, &self.open.control).await?;
                self.meter.add(RELEASED, &address);
                self.meter.set(RELEASED, Behavior::Fails).await?;
                self.stage.release("start", "-version 2 -detach").await?;
                self.is_releasing = true;
                format!(
                    "callboard release start {SERVICE} -version 2: {RELEASED} gets 1 % of the \
                     calls"
                )
            }
        };
        Ok(self.screen.say(&news)?)
    }

    async fn kill(&mut self) -> Result<Dead, Error> {
        let snapshot = self.open.watch.snapshot();
        let member = snapshot
            .members()
            .iter()
            .find(|member| member.endpoint().id() == KILLED);
        let member = Arc::clone(member.ok_or("the catalog does not contain the instance to kill")?);
        let before = member.stats().calls();
        self.meter.remove(KILLED);
        let killed = self.stage.kill(KILLED).await?;
        Ok(Dead::watch(
            self.open.clone(),
            member,
            before,
            killed,
            self.stop.clone(),
        ))
    }

    /// Follows the traffic. Fails if a program exited that was not killed.
    async fn measure(&mut self) -> Result<(), Error> {
        for name in ["control", "sidecar"]
            .into_iter()
            .chain(FIRST)
            .filter(|name| *name != KILLED)
        {
            if self.stage.is_alive(name) == Some(false) {
                return Err(format!("{name} exited unexpectedly").into());
            }
        }
        self.meter.sample().await?;
        if self.is_releasing {
            let (_, body) = load::Plain::new(&self.open.control)
                .get(&format!("/v1/release/{SERVICE}"))
                .await?;
            let current = &serde_json::from_slice::<serde_json::Value>(&body)?[0]["Current"];
            if current["State"] == "aborted" {
                self.is_releasing = false;
                self.aborted = current["Reason"].as_str().map(str::to_owned);
                self.screen
                    .say("the release has aborted itself; version 2 gets no more calls")?;
            }
        }
        for fault in &mut self.faults {
            if let Some(news) = fault.observe(arrivals(&self.meter, fault.id), Instant::now()) {
                self.screen.say(&news)?;
            }
        }
        Ok(())
    }

    fn draw(&mut self, ran: Duration, counts: &Counts) -> Result<(), Error> {
        let snapshot = self.open.watch.snapshot();
        let mut rows = Vec::new();
        for id in FIRST.into_iter().chain(
            [NEW, RELEASED]
                .into_iter()
                .filter(|id| self.meter.behavior(id).is_some()),
        ) {
            let member = snapshot
                .members()
                .iter()
                .find(|member| member.endpoint().id() == id);
            let registry = match member.map(|member| member.endpoint().health()) {
                Some(Health::Passing) => "passing",
                Some(Health::Warning) => "warning",
                Some(Health::Critical) => "critical",
                None => "not listed",
            };
            let calls = counts.instances.get(id).map_or([0, 0], |row| row.calls);
            rows.push(RowShown {
                id,
                rate: self.meter.rate(id),
                calls,
                registry,
                behavior: self.meter.behavior(id),
            });
        }
        Ok(self.screen.draw(ran, &rows, counts)?)
    }
}

fn arrivals(meter: &Meter, id: &str) -> Arrivals {
    Arrivals {
        faulty: meter.arrived(id),
        healthy: meter.arrived(HEALTHY),
    }
}
