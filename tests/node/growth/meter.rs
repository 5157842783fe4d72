//! Measures the CPU time that some work costs processes.

use std::collections::BTreeMap;
use std::time::Duration;

use callboard_tests::node::Node;
use callboard_tests::usage::threads;

use super::verdict::{Cost, Costs};

/// How often a [`Sheet`] repeats a case. The processes' own tasks only add to a cost, so the lowest
/// counts.
const ROUNDS: usize = 3;

/// A process whose CPU time counts.
pub(super) struct Meter {
    name: &'static str,
    pid: u32,
    ignored_threads: Vec<i32>,
}

/// The CPU time of each living thread.
type Reading = BTreeMap<i32, Duration>;

impl Meter {
    pub(super) fn of(name: &'static str, pid: u32) -> Self {
        Self {
            name,
            pid,
            ignored_threads: Vec::new(),
        }
    }

    pub(super) fn of_node(node: &Node) -> Self {
        Self::of("node", node.process.pid())
    }

    /// This process, without the calling thread, which measures, and without a further one.
    pub(super) fn of_own_process(name: &'static str, ignored_thread: i32) -> Self {
        Self {
            ignored_threads: vec![own_thread(), ignored_thread],
            ..Self::of(name, std::process::id())
        }
    }

    /// Empty if the process has ended.
    fn read(&self) -> Reading {
        // Reading also fails when a thread ends meanwhile.
        let read = (0..10).find_map(|_| threads(self.pid).ok());
        let threads = read.into_iter().flatten();
        let counted = threads.filter(|(id, _)| !self.ignored_threads.contains(id));
        counted.map(|(id, (time, _))| (id, time)).collect()
    }

    fn used_since(&self, before: &Reading) -> Duration {
        let earlier = |id| before.get(&id).copied().unwrap_or_default();
        let now = self.read().into_iter();
        now.map(|(id, time)| time.saturating_sub(earlier(id))).sum()
    }

    /// Earlier requests leave work behind, such as the comparison of an agent's services.
    fn wait_until_idle(&self) {
        for _ in 0..100 {
            let before = self.read();
            std::thread::sleep(Duration::from_millis(5));
            if self.used_since(&before) < Duration::from_micros(100) {
                break;
            }
        }
    }
}

/// The id of the calling thread.
pub(super) fn own_thread() -> i32 {
    let path = std::fs::read_link("/proc/thread-self").expect("this is Linux");
    let id = path.file_name().and_then(|id| id.to_str()?.parse().ok());
    id.expect("the link ends with a number")
}

/// Does some work once the node is idle, and returns its result with the CPU time that the node has
/// used meanwhile.
pub(super) fn cpu_of<T>(node: &Node, work: impl FnOnce() -> T) -> (T, Duration) {
    let meter = Meter::of_node(node);
    meter.wait_until_idle();
    let before = meter.read();
    let result = work();

    // The kernel counts a thread's time when it stops running, which is just after its response.
    std::thread::sleep(Duration::from_millis(1));
    (result, meter.used_since(&before))
}

/// The costs of several cases, with a row for each process.
pub(super) struct Sheet {
    pub(super) meters: Vec<Meter>,
    pub(super) costs: Costs,
}

impl Sheet {
    pub(super) fn new(meters: Vec<Meter>) -> Self {
        Self {
            meters,
            costs: Costs::new(),
        }
    }

    /// Measures a case whose input and output are the same at each size.
    pub(super) fn fixed(&mut self, case: &str, mut work: impl FnMut()) {
        self.sized(case, || {
            work();
            1
        });
    }

    /// Measures a case, with all that it leaves behind. `work` returns the size of its input and
    /// output, in any unit.
    pub(super) fn sized(&mut self, case: &str, mut work: impl FnMut() -> usize) {
        let mut lowest = vec![Duration::MAX; self.meters.len()];
        let mut bytes = 0;
        for _ in 0..ROUNDS {
            self.wait_until_idle();
            let before: Vec<_> = self.meters.iter().map(Meter::read).collect();
            bytes = work();
            self.wait_until_idle();

            for ((meter, before), lowest) in self.meters.iter().zip(&before).zip(&mut lowest) {
                *lowest = meter.used_since(before).min(*lowest);
            }
        }

        for (meter, cpu) in self.meters.iter().zip(lowest) {
            let name = format!("{}: {case}", meter.name);
            self.costs.push((name, Cost { cpu, bytes }));
        }
    }

    fn wait_until_idle(&self) {
        for meter in &self.meters {
            meter.wait_until_idle();
        }
    }
}
