//! The faults: how each is caused, how long it lasts, and how it ends.

use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::chaos::Error;
use crate::chaos::load::{Load, Tally};
use crate::chaos::stage::{INSTANCES, Stage};

/// How long the network is cut in a long round.
const NETWORK_CUT: Duration = Duration::from_secs(30);

/// A fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// No fault, for comparison.
    Nothing,
    /// Instances are killed with SIGKILL and restarted on other ports.
    InstancesKilled,
    /// An instance is stopped with SIGSTOP: it accepts connections and never responds.
    InstanceStopped,
    /// An instance takes one second per response.
    InstanceSlow,
    /// Each instance in turn is drained and restarted.
    RollingRestart,
    /// The control node is killed with SIGKILL and restarted.
    ControlKilled,
    /// The control node is killed and restarted without its data.
    DataLost,
    /// The control node is restarted with an earlier copy of its data: the index decreases.
    IndexReset,
    /// The network to the control node is cut: packets are lost.
    NoNetwork,
}

impl Fault {
    /// The name in the table.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Nothing => "none",
            Self::InstancesKilled => "instances killed",
            Self::InstanceStopped => "instance stopped (SIGSTOP)",
            Self::InstanceSlow => "instance slow (1 s)",
            Self::RollingRestart => "rolling restart with drain",
            Self::ControlKilled => "control node killed",
            Self::DataLost => "control node loses its data",
            Self::IndexReset => "index decreases",
            Self::NoNetwork => "no network to control node",
        }
    }

    /// Whether all writes must succeed too, because the fault interrupts no request.
    pub(crate) fn requires_all_writes(self) -> bool {
        !matches!(self, Self::InstancesKilled | Self::InstanceStopped)
    }
}

/// The result of one fault.
pub(crate) struct Row {
    /// The fault.
    pub(crate) fault: Fault,
    /// The duration, including the recovery.
    pub(crate) lasted: Duration,
    /// The time from the end of the fault until every instance was registered.
    pub(crate) registered_after: Duration,
    /// The calls meanwhile.
    pub(crate) tally: Tally,
}

/// All faults, in order.
pub(crate) const ALL: [Fault; 9] = [
    Fault::Nothing,
    Fault::InstancesKilled,
    Fault::InstanceStopped,
    Fault::InstanceSlow,
    Fault::RollingRestart,
    Fault::ControlKilled,
    Fault::DataLost,
    Fault::IndexReset,
    Fault::NoNetwork,
];

/// Causes a fault and ends it, in `time` altogether.
pub(crate) async fn run_fault(
    fault: Fault,
    time: Duration,
    stage: &mut Stage,
    load: &Load,
) -> Result<Row, Error> {
    let begun = Instant::now();
    // Half of the time for the fault, the rest for the recovery.
    let hold = time / 2;
    match fault {
        Fault::Nothing => pass(hold).await,
        Fault::InstancesKilled => {
            for which in 0..3 {
                stage.kill_instance(which);
                pass(hold / 3).await;
                stage.start_instance(which);
            }
        }
        Fault::InstanceStopped => {
            stage.signal_instance(1, Signal::STOP);
            pass(hold).await;
            stage.signal_instance(1, Signal::CONT);
        }
        Fault::InstanceSlow => {
            stage.slow_instance(2, 1000)?;
            pass(hold).await;
            stage.slow_instance(2, 0)?;
        }
        Fault::RollingRestart => {
            for which in 0..INSTANCES {
                stage.restart_instance(which)?;
            }
        }
        Fault::ControlKilled | Fault::DataLost | Fault::IndexReset => {
            stage.kill_control();
            match fault {
                Fault::DataLost => stage.lose_data()?,
                Fault::IndexReset => stage.restore_early_data()?,
                _ => {}
            }
            pass(hold / 4).await;
            stage.start_control()?;
        }
        Fault::NoNetwork => {
            stage.set_network(false)?;
            pass(hold.min(NETWORK_CUT)).await;
            stage.set_network(true)?;
        }
    }
    let registered_after = stage.wait_registered();
    pass(time.saturating_sub(begun.elapsed())).await;
    let tally = load.take_counts().await;
    Ok(Row {
        fault,
        lasted: begun.elapsed(),
        registered_after,
        tally,
    })
}

/// Lets the load run. The duration itself is the test parameter here, so there is no state to wait
/// for.
async fn pass(time: Duration) {
    tokio::time::sleep(time).await;
}
