//! What servers do for a bridge of the first build of 0.6.0, which stores its move in keys.
//!
//! Until the move has a row, they read that bridge's claims and write its tasks as keys. After
//! that, they turn the bridge and its commands away.

use callboard_cluster::acl::digest;
use callboard_proto::bridge::{ACTIVE, CLAIMS, PARAMETER, STATE, TASKS, Task};
use callboard_registry::{Command, KvCondition, Registry, Topic};

use crate::request::call::Call;
use crate::response::reply::{self, Failure};
use crate::route::Route;

/// The topics of the state of the move, and of its active bridge.
pub(crate) fn topics() -> [Topic; 2] {
    [STATE, ACTIVE].map(|key| Topic::Key(key.into()))
}

/// Whether the bridge has blocked a key in Consul.
pub(crate) fn is_claimed(registry: &Registry, key: &str) -> bool {
    let claim = format!("{CLAIMS}{}", digest(&key).replace('/', "_"));
    registry.kv_get(&claim).is_some()
}

/// The key that holds a task until it is done.
pub(crate) fn task_key(id: &str) -> String {
    format!("{TASKS}{id}")
}

/// The commands that add and remove a task.
pub(crate) fn task_commands(key: &str, task: &Task) -> [Command; 2] {
    let add = Command::KvSet {
        key: key.into(),
        value: reply::encode(task, false)[..].into(),
        flags: 0,
        condition: KvCondition::Always,
    };
    let remove = Command::KvDelete {
        key: key.into(),
        cas: None,
    };
    [add, remove]
}

/// Stops such a bridge or command once the row exists. It would take the missing key for a cluster
/// without a move, and might begin a second one.
pub(crate) fn refuse_outdated(call: &Call<'_>, route: &Route) -> Result<(), Failure> {
    if call.rest != STATE {
        return Ok(());
    }

    // Each of them first reads the key with the bridge's parameter, except `reset`, which deletes
    // it. A user may delete one that `kv import` has brought back.
    let registry = call.api.cluster.registry();
    let is_reset = route.method == "DELETE" && registry.kv_get(STATE).is_none();
    if registry.bridge().is_some() && (call.params.has(PARAMETER) || is_reset) {
        return Err(Failure::Conflict(
            "this cluster stores a move from Consul in a newer form; run the bridge and its \
             commands with the release of the servers"
                .to_owned(),
        ));
    }
    Ok(())
}
