//! Draws the calls of a world. Each has all its random numbers, so that it is the same call through
//! either proxy.

use std::time::Duration;

use fastrand::Rng;

use super::world::{Client, EventKind, Kind, World, exponential};

#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    /// When it begins.
    pub(super) at: Duration,
    pub(super) client: usize,
    pub(super) route: usize,
    /// Its work, as a multiple of its route's mean.
    pub(super) work_factor: f64,
    /// From 0 to 1. Decides whether it hangs or fails, and how long a poll waits.
    pub(super) fate: f64,
    /// When its client leaves, counted from its beginning.
    pub(super) patience: Duration,
    /// Whether its client cancels it on purpose, so that its result does not count.
    pub(super) is_cancelled: bool,
}

/// Returns the calls of all clients, in the order of their times.
pub(super) fn draw(world: &World, seed: u64) -> Vec<Call> {
    let random = &mut Rng::with_seed(seed);
    let mut calls = Vec::new();

    for (number, client) in world.clients.iter().enumerate() {
        let mut at = Duration::ZERO;
        loop {
            let bursts_per_second =
                client.calls_per_second * surge_at(world, at) / client.burst as f64;
            at += Duration::from_secs_f64(exponential(random) / bursts_per_second);
            if at > world.length {
                break;
            }
            calls.extend((0..client.burst).map(|_| draw_call(world, number, at, random)));
        }
    }

    calls.sort_by_key(|call| call.at);
    calls
}

fn surge_at(world: &World, time: Duration) -> f64 {
    let factors = world.events_at(time).map(|event| match event.kind {
        EventKind::Surge(factor) => factor,
        _ => 1.0,
    });
    factors.fold(1.0, f64::max)
}

fn draw_call(world: &World, client: usize, at: Duration, random: &mut Rng) -> Call {
    let Client {
        patience, cancels, ..
    } = world.clients[client];

    let mut rest = random.f64();
    let route = world.routes.iter().position(|route| {
        rest -= route.share;
        rest < 0.0
    });
    let route = route.unwrap_or_default();

    let kind = world.routes[route].kind;
    let usual = world.routes[route].work + world.round_trips[0];
    let is_cancelled = random.f64() < cancels;
    let patience = match kind {
        _ if is_cancelled => usual.mul_f64(random.f64()),
        Kind::Optional(factor) => usual.mul_f64(factor),
        Kind::CallsItself => patience * 2,
        _ => patience + kind.open_time(),
    };

    Call {
        at,
        client,
        route,
        work_factor: world.routes[route].spread.draw(random),
        fate: random.f64(),
        patience,
        is_cancelled,
    }
}
