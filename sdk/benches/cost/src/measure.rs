//! Runs both ends of the requests over loopback, and measures the CPU time of one end.
//!
//! The other end and the registry share one thread. All other CPU time of the process counts for the
//! measured end: its runtime, its background threads, and the kernel's work for them.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use callboard::testing::Registry;
use callboard::{Cause, Client, ClientBuilder};
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

use crate::callers::Calls;
use crate::cases::{Pair, Side, Work};
use crate::certificates::MutualTls;

/// The name under which the servers are registered.
pub const SERVICE: &str = "web";
/// The number of requests in flight.
const CONCURRENCY: usize = 16;
/// The number of instances over which a measured caller balances.
const INSTANCES: usize = 3;

/// What both ends know.
#[derive(Clone)]
pub struct Setting {
    pub registry: Registry,
    registry_address: SocketAddr,
    pub response: Bytes,
    pub tls: MutualTls,
}

impl Setting {
    async fn new(work: Work) -> Result<Self, Cause> {
        let registry = Registry::start();
        Ok(Self {
            registry_address: registry.listen().await?,
            registry,
            response: vec![b'x'; work.response_bytes].into(),
            tls: MutualTls::new()?,
        })
    }

    /// Returns the settings of a client. `Registry::builder` would replace the clock of production.
    pub fn client(&self) -> ClientBuilder {
        let address = self.registry_address.to_string();
        Client::builder().server(&address).caller("benchmark")
    }
}

pub fn cpu_us_per_request(Pair(caller, server): Pair, work: Work) -> Result<f64, Cause> {
    let measured = runtime(work.threads)?;
    let other = runtime(1)?;
    let (calling, serving, instances) = match work.measured {
        Side::Caller => (&measured, &other, INSTANCES),
        Side::Server => (&other, &measured, 1),
    };

    let setting = run(&other, Setting::new(work))?;
    let addresses = (0..instances).map(|_| run(serving, server.start(setting.clone())));
    let addresses = addresses.collect::<Result<_, _>>()?;
    let calls = run(calling, caller.prepare(setting.clone(), addresses))?;

    // The first requests open the connections and wait for the registry.
    run(calling, send(calls.clone(), work.requests / 4))?;

    let before = cpu_time_without(&other)?;
    run(calling, send(calls, work.requests))?;
    let used = cpu_time_without(&other)?.saturating_sub(before);
    Ok(used.as_secs_f64() * 1e6 / work.requests as f64)
}

fn runtime(threads: usize) -> std::io::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(threads).enable_all().build()
}

/// Runs a task on the threads of a runtime. `block_on` alone would run it on this thread.
fn run<T: Send + 'static>(
    runtime: &Runtime,
    task: impl Future<Output = Result<T, Cause>> + Send + 'static,
) -> Result<T, Cause> {
    runtime.block_on(runtime.spawn(task))?
}

async fn send(calls: Calls, requests: usize) -> Result<(), Cause> {
    let tasks = (0..CONCURRENCY).map(|_| calls(requests / CONCURRENCY));
    let results = tasks.collect::<JoinSet<_>>().join_all().await;
    results.into_iter().collect()
}

/// Returns the CPU time of the process, without that of a runtime with one thread.
fn cpu_time_without(other: &Runtime) -> Result<Duration, Cause> {
    run(other, async {
        let thread = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime))?;
        let process = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime))?;
        Ok(process.saturating_sub(thread))
    })
}
