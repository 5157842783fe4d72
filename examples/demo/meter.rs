//! Asks the instances how many calls have arrived, failed ones included, and tells them how to
//! behave.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use http::Method;
use tokio::time::timeout;

use crate::Error;
use crate::caller_kind::PerCaller;
use crate::instance::Behavior;
use crate::load::PlainClient;

/// The time over which a rate is measured.
const RATE_OVER: Duration = Duration::from_secs(1);
/// How long an instance may take to respond; the machine may be busy.
const RESPONSE_LIMIT: Duration = Duration::from_secs(30);

/// The running instances.
#[derive(Default)]
pub(crate) struct Meter {
    instances: BTreeMap<&'static str, Metered>,
}

struct Metered {
    client: PlainClient,
    behavior: Behavior,
    /// Oldest first.
    samples: VecDeque<Sample>,
}

/// The calls that had arrived at an instance at some time.
struct Sample {
    at: Instant,
    arrived: PerCaller<u64>,
}

impl Sample {
    fn now(arrived: PerCaller<u64>) -> Self {
        Self {
            at: Instant::now(),
            arrived,
        }
    }
}

impl Meter {
    pub(crate) fn add(&mut self, id: &'static str, address: &str) {
        let instance = Metered {
            client: PlainClient::new(address),
            behavior: Behavior::Works,
            samples: [Sample::now(PerCaller::default())].into(),
        };
        self.instances.insert(id, instance);
    }

    pub(crate) fn remove(&mut self, id: &str) {
        self.instances.remove(id);
    }

    /// Reads the counts of all instances.
    pub(crate) async fn sample(&mut self) -> Result<(), Error> {
        for (id, instance) in &mut self.instances {
            let body = ask(id, &mut instance.client, Method::GET, "/arrived").await?;
            let samples = &mut instance.samples;
            samples.push_back(Sample::now(serde_json::from_slice(&body)?));

            // One sample from before the period stays, as its beginning.
            while samples
                .get(1)
                .is_some_and(|sample| sample.at.elapsed() >= RATE_OVER)
            {
                samples.pop_front();
            }
        }
        Ok(())
    }

    /// Changes the behavior of an instance.
    pub(crate) async fn set(&mut self, id: &str, behavior: Behavior) -> Result<(), Error> {
        let instance = self
            .instances
            .get_mut(id)
            .ok_or_else(|| format!("{id} does not run"))?;
        ask(id, &mut instance.client, Method::PUT, behavior.path()).await?;
        instance.behavior = behavior;
        Ok(())
    }

    /// The behavior of an instance; none if it does not run.
    pub(crate) fn behavior(&self, id: &str) -> Option<Behavior> {
        self.instances.get(id).map(|instance| instance.behavior)
    }

    /// The calls that have arrived at an instance.
    pub(crate) fn arrived(&self, id: &str) -> PerCaller<u64> {
        let last = self
            .instances
            .get(id)
            .and_then(|instance| instance.samples.back());
        last.map(|sample| sample.arrived).unwrap_or_default()
    }

    /// The calls per second that arrive at an instance.
    pub(crate) fn rate(&self, id: &str) -> f64 {
        let Some(Metered { samples, .. }) = self.instances.get(id) else {
            return 0.0;
        };
        let (Some(first), Some(last)) = (samples.front(), samples.back()) else {
            return 0.0;
        };

        // With a single sample, no time has passed either.
        let calls = last.arrived.since(first.arrived).total();
        if calls == 0 {
            return 0.0;
        }
        calls as f64 / (last.at - first.at).as_secs_f64()
    }
}

/// Sends a request to an instance, and returns the body of its response.
async fn ask(
    id: &str,
    client: &mut PlainClient,
    method: Method,
    path: &str,
) -> Result<bytes::Bytes, Error> {
    match timeout(RESPONSE_LIMIT, client.send(method, path)).await {
        Ok(Ok((head, body))) if head.status().is_success() => Ok(body),
        Ok(Ok((head, _))) => Err(format!("{id} responded to {path} with {}", head.status()).into()),
        Ok(Err(error)) => Err(format!("asking {id} for {path} failed: {error}").into()),
        Err(_) => Err(format!("{id} did not respond to {path} within {RESPONSE_LIMIT:?}").into()),
    }
}
