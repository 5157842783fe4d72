//! Asks the instances how many calls have arrived, failed ones included, and tells them how to
//! behave.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use http::Method;
use tokio::time::timeout;

use crate::Error;
use crate::instance::Behavior;
use crate::load::Plain;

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
    client: Plain,
    behavior: Behavior,
    /// The arrived calls by kind of caller, oldest first.
    samples: VecDeque<(Instant, [u64; 2])>,
}

impl Meter {
    pub(crate) fn add(&mut self, id: &'static str, address: &str) {
        let samples = [(Instant::now(), [0; 2])].into();
        self.instances.insert(
            id,
            Metered {
                client: Plain::new(address),
                behavior: Behavior::Works,
                samples,
            },
        );
    }

    pub(crate) fn remove(&mut self, id: &str) {
        self.instances.remove(id);
    }

    /// Reads the counts of all instances.
    pub(crate) async fn sample(&mut self) -> Result<(), Error> {
        for (
            id,
            Metered {
                client, samples, ..
            },
        ) in &mut self.instances
        {
            let arrived = serde_json::from_slice(&ask(id, client, Method::GET, "/arrived").await?)?;
            samples.push_back((Instant::now(), arrived));
            while samples
                .get(1)
                .is_some_and(|(at, _)| at.elapsed() >= RATE_OVER)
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

    /// The calls that have arrived at an instance, by kind of caller.
    pub(crate) fn arrived(&self, id: &str) -> [u64; 2] {
        self.instances
            .get(id)
            .and_then(|instance| instance.samples.back())
            .map_or([0; 2], |(_, calls)| *calls)
    }

    /// The calls per second that arrive at an instance.
    pub(crate) fn rate(&self, id: &str) -> f64 {
        let ends = self
            .instances
            .get(id)
            .and_then(|instance| instance.samples.front().zip(instance.samples.back()));
        let Some(((then, before), (now, after))) = ends else {
            return 0.0;
        };
        let calls = after.iter().sum::<u64>() - before.iter().sum::<u64>();
        if calls == 0 {
            0.0
        } else {
            calls as f64 / (*now - *then).as_secs_f64()
        }
    }
}

async fn ask(
    id: &str,
    client: &mut Plain,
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
