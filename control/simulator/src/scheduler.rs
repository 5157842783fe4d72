//! Lets the hosts run in turn, a millisecond each. A host has a runtime of its own, so that all of
//! its tasks can be paused together, also those that libraries start.

use std::cell::RefCell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::time::{Instant, advance, sleep, timeout};

use crate::system::{elapsed, set_elapsed};

/// The resolution of the timers.
const TURN: Duration = Duration::from_millis(1);

thread_local! {
    static HOSTS: RefCell<Vec<Rc<Host>>> = RefCell::default();
}

struct Host {
    runtime: Runtime,
    is_paused: watch::Receiver<bool>,
}

/// Runs a task on a new host.
pub(crate) fn add_host(
    is_paused: watch::Receiver<bool>,
    task: impl Future<Output = ()> + Send + 'static,
) {
    let runtime = runtime();
    runtime.spawn(task);
    HOSTS.with_borrow_mut(|hosts| hosts.push(Rc::new(Host { runtime, is_paused })));
}

/// Runs the scenario and the hosts that it adds, until it ends. `check` is called after each step.
pub(crate) fn run<T>(scenario: impl Future<Output = T>, check: impl Fn()) -> T {
    let clients = runtime();
    let mut scenario = pin!(scenario);
    loop {
        let turn = async { timeout(TURN, &mut scenario).await };
        if let Ok(result) = clients.block_on(turn) {
            return result;
        }

        for host in HOSTS.with_borrow(Vec::clone) {
            if !*host.is_paused.borrow() {
                host.runtime.block_on(take_turn());
            }
        }
        check();
        set_elapsed(elapsed() + TURN);
    }
}

/// The clock of such a runtime moves only when all of its tasks wait.
fn runtime() -> Runtime {
    let mut builder = Builder::new_current_thread();
    builder.enable_time().start_paused(true);
    builder.build().expect("it needs nothing of the system")
}

async fn take_turn() {
    // After a pause, all timers that have run out fire together.
    let paused_for = Instant::now().into_std().elapsed();
    if !paused_for.is_zero() {
        advance(paused_for).await;
    }
    sleep(TURN).await;
}
