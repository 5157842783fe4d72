//! The same cases for four servers: the SDK's testing kit, the control node, Consul, and any server
//! with Consul's API (`CALLBOARD_CONTRACT_ADDR=http://127.0.0.1:8500`).
//!
//! A case is a function of a [`server::Server`] in `catalog`, `store` or `locks`. The macro below
//! makes a test of each case for each server. `consul_agent` is a server with the limits of a
//! Consul agent, and `hosts` registers processes on several hosts. `mesh` connects services by TLS,
//! and `envoy` does so with Envoy on one side.

mod catalog;
mod client;
mod consul_agent;
mod envoy;
mod hosts;
mod locks;
mod mesh;
mod server;
mod store;

use std::time::Duration;

/// How long a change may take to become visible on a busy machine.
const TIME_MAX: Duration = Duration::from_secs(15);

/// Returns a unique name, because an external server may contain data of earlier runs.
fn unique(what: &str) -> String {
    format!("contract-{what}-{:08x}", fastrand::u32(..))
}

/// Waits for a result, with the time limit for busy machines.
async fn in_time<T>(what: &str, coming: impl Future<Output = T>) -> T {
    match tokio::time::timeout(TIME_MAX, coming).await {
        Ok(come) => come,
        Err(_) => panic!("not reached within {TIME_MAX:?}: {what}"),
    }
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    runtime
        .expect("building the runtime succeeds")
        .block_on(work)
}

macro_rules! cases {
    ($($family:ident :: $case:ident),* $(,)?) => {
        mod kit {
            $(#[test]
            fn $case() {
                super::block_on(async { super::$family::$case(&mut super::server::Kit::start().await).await });
            })*
        }

        mod control_node {
            $(#[test]
            fn $case() {
                // The test harness blocks, so it starts before there is a runtime.
                let mut server = super::server::Program::start();
                super::block_on(super::$family::$case(&mut server));
            })*
        }

        mod consul {
            $(#[test]
            #[ignore = "needs Consul: cargo verify"]
            fn $case() {
                let mut server = callboard_tests::consul::Consul::dev();
                super::block_on(super::$family::$case(&mut server));
            })*
        }

        mod given {
            $(#[test]
            #[ignore = "needs a server at CALLBOARD_CONTRACT_ADDR"]
            fn $case() {
                super::block_on(super::$family::$case(&mut super::server::Given::named()));
            })*
        }
    };
}

cases! {
    catalog::an_instance_is_registered_found_and_deregistered,
    catalog::a_status_and_a_missed_heartbeat_are_visible,
    catalog::a_lost_registration_is_repeated,
    catalog::a_watch_follows_changes,
    catalog::a_watch_survives_a_decreasing_index,
    catalog::invalid_requests_are_refused,
    store::keys_are_written_conditionally,
    store::reads_of_keys_block_until_a_change,
    store::typed_values_are_watched,
    store::events_are_delivered_once,
    store::config_entries_are_listed_and_watched,
    locks::a_lock_has_one_holder,
    locks::the_holder_learns_the_end_of_its_session,
    locks::a_lock_delay_is_respected,
    locks::observers_see_an_election,
    locks::a_semaphore_limits_its_holders,
    locks::a_lock_can_be_acquired_after_a_loss_of_all_data,
}
