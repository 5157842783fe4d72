//! The page `sdk/docs/shards.md` with real processes: workers that join, leave, and restart during
//! an outage of the registry.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use callboard_tests::member::{self, Member};
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};

const PAGE: &str = include_str!("../../sdk/docs/shards.md");
const LIMIT: Duration = Duration::from_secs(60);

fn start(node: &Node, directory: &Path, id: &str) -> Process {
    start_at(&node.http.address.to_string(), directory, id)
}

fn start_at(servers: &str, directory: &Path, id: &str) -> Process {
    let mut command = Command::new(binaries::example("sharded_worker"));
    command
        .arg(id)
        .current_dir(directory)
        .env("CALLBOARD_HTTP_ADDR", servers);
    Process::start(&mut command)
}

/// Returns the shards that a worker has printed last.
fn shards(worker: &Process) -> Vec<u32> {
    let said = worker.stdout();
    let last = said
        .lines()
        .rev()
        .find_map(|line| line.split_once(" owns "));
    last.map_or_else(Vec::new, |(_, list)| {
        serde_json::from_str(list).expect("a list of numbers")
    })
}

/// Waits until every worker has shards and every shard one worker. Returns the shards of each.
fn divided<const N: usize>(workers: [&Process; N]) -> [Vec<u32>; N] {
    wait::until("each shard to have one owner", LIMIT, || {
        let owned = workers.map(shards);
        let mut all = owned.concat();
        all.sort_unstable();
        let is_divided = all.into_iter().eq(0..12) && owned.iter().all(|own| !own.is_empty());
        is_divided.then_some(owned)
    })
}

#[track_caller]
fn assert_on_page(id: &str, shards: &[u32]) {
    for line in [
        format!("cargo run --bin sharded_worker -- {id}\n"),
        format!("{id} owns {shards:?}\n"),
    ] {
        assert!(PAGE.contains(&line), "the page lacks {line}");
    }
}

/// Reports whether the cache of one worker lists another.
fn has_cached(directory: &Path, id: &str, other: &str) -> bool {
    let Ok(files) = std::fs::read_dir(directory.join("callboard-last-good").join(id)) else {
        return false;
    };
    files
        .flatten()
        .filter(|file| file.path().extension().is_some_and(|end| end == "last"))
        .filter_map(|file| std::fs::read(file.path()).ok())
        .any(|content| String::from_utf8_lossy(&content).contains(other))
}

#[test]
fn shards_move_only_to_a_worker_that_joins_and_from_one_that_leaves() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let node = Node::dev();
    let mut first = start(&node, directory.path(), "worker-1");
    let [all] = divided([&first]);
    assert_on_page("worker-1", &all);

    let second = start(&node, directory.path(), "worker-2");
    let of_two = divided([&first, &second]);
    assert_on_page("worker-1", &of_two[0]);
    assert_on_page("worker-2", &of_two[1]);

    let mut third = start(&node, directory.path(), "worker-3");
    let of_three = divided([&first, &second, &third]);
    for (before, after) in of_two.iter().zip(&of_three) {
        assert!(after.iter().all(|shard| before.contains(shard)));
    }

    third.kill();
    assert_eq!(divided([&first, &second]), of_two);

    first.terminate();
    divided([&second]);
    assert!(first.wait(LIMIT).success(), "{}", first.stderr());
}

#[test]
fn a_worker_that_restarts_during_an_outage_has_its_shards_again() {
    let temporary = tempfile::tempdir().expect("a temporary directory");
    let directory = temporary.path();
    let mut node = Node::durable(&directory.join("data"));
    let first = start(&node, directory, "worker-1");
    divided([&first]);
    let mut second = start(&node, directory, "worker-2");
    let before = divided([&first, &second]);
    wait::until_true("the cache to be written", LIMIT, || {
        has_cached(directory, "worker-2", "worker-2")
    });

    node.process.kill();
    second.kill();
    let second = start(&node, directory, "worker-2");
    let third = start(&node, directory, "worker-3");
    assert_eq!(divided([&first, &second]), before);
    assert_on_page("worker-2", &before[1]);
    assert_eq!(third.stdout(), "", "a new worker waits for the registry");

    let _node = node.killed_and_started_in_place();
    let after = divided([&first, &second, &third]);
    for (before, after) in before.iter().zip(&after) {
        assert!(after.iter().all(|shard| before.contains(shard)));
    }
}

/// Returns the node of each passing row of the workers.
fn nodes_of_workers(server: &Member) -> Option<Vec<String>> {
    let rows = server.get("/v1/health/service/workers?passing")?;
    let rows = rows.as_array()?.iter();
    Some(rows.map(|row| member::text(&row["Node"]["Node"])).collect())
}

#[test]
#[ignore = "slow: cargo verify"]
fn the_restart_of_a_server_moves_no_shard() {
    let temporary = tempfile::tempdir().expect("a temporary directory");
    let directory = temporary.path();
    let flags = ["-server", "-bootstrap-expect", "3"];
    let mut servers = ["s1", "s2", "s3"].map(|name| Member::start(name, directory, &flags));
    servers[1].join(&servers[0]);
    servers[2].join(&servers[0]);
    member::wait_for_voters(&servers);

    let addresses = servers
        .each_ref()
        .map(|server| server.http.address.to_string());
    let workers = ["worker-1", "worker-2"].map(|id| start_at(&addresses.join(","), directory, id));
    let before = divided(workers.each_ref());

    let nodes = wait::until("the workers' nodes", LIMIT, || {
        nodes_of_workers(&servers[0])
    });
    servers.sort_by_key(|server| server.name != nodes[0]);
    servers[0].process.terminate();
    servers[0].process.wait(LIMIT);
    wait::until_true("the workers to move", LIMIT, || {
        nodes_of_workers(&servers[1]).is_some_and(|now| now.len() == 2 && !now.contains(&nodes[0]))
    });

    // A new process reads the owners, so that it cannot still have those from before.
    assert_eq!(owned_shards(&servers[1]), before);
    servers[0].restart();
    member::wait_for_voters(&servers);
    assert_eq!(owned_shards(&servers[1]), before);
    assert_eq!(divided(workers.each_ref()), before);
}

/// Returns the shards of the first two workers, as a new client of a server sees them.
#[tokio::main(flavor = "current_thread")]
async fn owned_shards(server: &Member) -> [Vec<u32>; 2] {
    let builder = callboard::Client::builder().server(server.http.address.to_string());
    let client = builder.build().expect("the address is valid");
    let mut watch = client.watch("workers").expect("the name is valid");
    watch.ready(2, LIMIT).await.expect("both workers pass");

    let owners = watch.ownership().current();
    ["worker-1", "worker-2"].map(|id| {
        let owner = |shard: &u32| owners.of(format!("shard-{shard}")).map(|owner| owner.id());
        (0..12).filter(|shard| owner(shard) == Some(id)).collect()
    })
}
