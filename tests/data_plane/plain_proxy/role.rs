//! The test starts itself again as each application, and as the clients of each side. So they run on
//! their hosts, and a signal ends an application as it would a real one.
//!
//! Such a process generates the world again from its seed.

use std::net::Ipv4Addr;
use std::process::Command;

use callboard_tests::binaries;
use serde_json::{Value, json};

use super::layout::{Instance, Side};
use super::{application, clients, generator};

const VARIABLE: &str = "CALLBOARD_PLAIN_PROXY_ROLE";

#[derive(Debug, Clone, Copy)]
pub(super) enum Role {
    Application(Instance),
    Clients(Side),
}

impl Role {
    /// Appends this test to a command that runs its further arguments.
    pub(super) fn append_to(self, command: &mut Command, seed: u64, addresses: &[String]) {
        let (side, instance) = match self {
            Self::Application(it) => (it.side, json!([it.service, it.number])),
            Self::Clients(side) => (side, Value::Null),
        };
        let role = json!({
            "seed": seed,
            "addresses": addresses,
            "is_ours": side == Side::Ours,
            "instance": instance,
        });

        let test = binaries::this_test();
        command
            .arg(test.get_program())
            .args(test.get_args())
            .env(VARIABLE, role.to_string());
    }
}

/// Plays the role that the environment has, and returns whether there was one.
pub(super) fn play_if_given() -> bool {
    let Ok(role) = std::env::var(VARIABLE) else {
        return false;
    };
    let role: Value = serde_json::from_str(&role).unwrap();
    let world = Box::leak(Box::new(generator::world(role["seed"].as_u64().unwrap())));
    let addresses: Vec<Ipv4Addr> = serde_json::from_value(role["addresses"].clone()).unwrap();
    let instance: Option<(usize, usize)> =
        serde_json::from_value(role["instance"].clone()).unwrap();
    let side = if role["is_ours"] == true {
        Side::Ours
    } else {
        Side::Plain
    };

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let result = match instance {
        Some((service, number)) => {
            let instance = Instance {
                side,
                service,
                number,
            };
            runtime.block_on(application::run(world, instance, &addresses))
        }
        None => runtime.block_on(clients::run(world, side)),
    };
    result.unwrap();
    true
}
