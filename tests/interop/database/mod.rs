//! PostgreSQL with Patroni on three hosts, under mutual TLS. Pools write through the SDK, through a
//! sidecar and through HAProxy, while the primary is switched, killed, and lost with its host.
#![allow(clippy::print_stdout, reason = "the suite prints figures")]
#![allow(clippy::unwrap_used, reason = "a test may end here")]

mod members;
mod pool;

use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use callboard::Client;
use callboard_tests::lan::Lan;
use callboard_tests::member::{Member as Agent, wait_for_leader};
use callboard_tests::process::{Process, succeed};
use callboard_tests::{binaries, needs, wait};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::runtime::Runtime;

use crate::file;
use members::{Member, blocks};
use pool::Pool;

/// The time limit for a state. Patroni needs up to half a minute to promote a replica.
const LIMIT: Duration = Duration::from_secs(120);
/// A loose bound on the time from a promotion until a whole pool writes again. The aim is 2 s.
const RECOVERY_MAX: Duration = Duration::from_secs(10);
/// The host of the server and of HAProxy. The members have those before it.
const FRONT: usize = 3;
const HAPROXY: &str = "HAProxy";

#[test]
#[ignore = "needs root, PostgreSQL, Patroni and HAProxy: cargo verify long database"]
fn long_pools_follow_the_primary_of_patroni_through_the_mesh() {
    let lan = Lan::make("database", FRONT + 1);
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    members::copy_patroni(home);
    let server = start_server(&lan, home);
    let mut members = [0, 1, 2].map(|host| Member::start(&lan, host, home, &server));

    let first = settled_primary(&members);
    members[first].sql("CREATE USER writer; CREATE TABLE writes (); GRANT ALL ON writes TO writer");
    let runtime = Runtime::new().unwrap();
    let (_sidecar, sidecar_port) = start_calling_sidecar(&server, home);
    let (_haproxy, haproxy_port) = start_haproxy(&lan, home);
    let pools = [
        pool_of_sdk(&runtime, &server),
        pool_at("sidecar", &runtime, sidecar_port),
        pool_at(HAPROXY, &runtime, haproxy_port),
    ];
    let mut course = Course::begin(&pools);

    let second = (first + 1) % members.len();
    members[second].switch_over(&members[second].name);
    course.follow("switchover", &members, first);
    assert_eq!(settled_primary(&members), second);

    members[second].kill();
    course.follow("killed process", &members, second);
    members[second].revive();
    let third = settled_primary(&members);

    // Its processes go on, so it returns with all that it has believed.
    lan.set_lost(third, true);
    let fourth = course.follow("lost host", &members, third);
    lan.set_lost(third, false);
    assert_eq!(settled_primary(&members), fourth);

    wait::until_true("the tags of the returned member", LIMIT, || {
        names_with_tag(&server, "primary") == [members[fourth].name.clone()]
            && names_with_tag(&server, "replica").contains(&members[third].name)
    });
    course.end();
}

/// The promotions so far, and the pools that have to follow them.
struct Course<'a> {
    pools: &'a [Pool],
    timeline: u32,
    /// When each timeline after the first has begun.
    promotions: Vec<(u32, SystemTime)>,
}

impl<'a> Course<'a> {
    fn begin(pools: &'a [Pool]) -> Self {
        for pool in pools {
            wait::until(pool.way, LIMIT, || pool.first_writes(1));
        }
        Course {
            pools,
            timeline: 1,
            promotions: Vec::new(),
        }
    }

    /// Waits for the successor of the `former` primary, and until all pools write there. Prints how
    /// long that took, and returns the successor.
    fn follow(&mut self, event: &str, members: &[Member<'_>], former: usize) -> usize {
        let (successor, timeline) = wait::until(event, LIMIT, || {
            let mut others = members.iter().filter(|member| member.host != former);
            others.find_map(|member| {
                let state = member.state();
                let timeline = u32::try_from(state["timeline"].as_u64()?).ok()?;
                (state["role"] == "primary" && timeline > self.timeline)
                    .then_some((member, timeline))
            })
        });
        let promoted = successor.promoted_at(timeline);
        self.timeline = timeline;
        self.promotions.push((timeline, promoted));

        for pool in self.pools {
            let way = pool.way;
            let writes = wait::until(&format!("{event}: {way}"), LIMIT, || {
                pool.first_writes(timeline)
            });
            let after = writes.iter().map(|at| at.duration_since(promoted).unwrap());
            let first = after.clone().min().unwrap();
            let last = after.max().unwrap();
            println!(
                "figure: {event}, {way}: first good write {first:.1?} after the promotion, \
                 whole pool {last:.1?}"
            );
            assert!(way == HAPROXY || last < RECOVERY_MAX, "{event}, {way}");
        }
        successor.host
    }

    /// Requires that no write through the mesh has reached a former primary, whether that has taken
    /// or refused it, and that the pools still write.
    fn end(self) {
        let ended = SystemTime::now();
        for pool in self.pools {
            wait::until_true(pool.way, LIMIT, || {
                pool.writes().last().is_some_and(|last| last.ended > ended)
            });

            let (good, astray): (Vec<_>, Vec<_>) = pool.writes().into_iter().partition(|write| {
                let mut begun = self.promotions.iter().filter(|(_, at)| *at < write.ended);
                write
                    .timeline
                    .is_some_and(|own| begun.all(|(timeline, _)| *timeline <= own))
            });
            let way = pool.way;
            println!(
                "figure: {way}: {} good writes, {} at a former primary",
                good.len(),
                astray.len()
            );
            assert!(way == HAPROXY || astray.is_empty(), "{way}: {astray:?}");
        }
    }
}

/// Waits until both replicas stream from the primary, and returns its host.
fn settled_primary(members: &[Member<'_>]) -> usize {
    wait::until("a primary with two replicas", LIMIT, || {
        let states: Vec<Value> = members.iter().map(Member::state).collect();
        let primary = states.iter().position(|state| state["role"] == "primary")?;
        let is_current = |state: &&Value| state["timeline"] == states[primary]["timeline"];
        let streaming = states
            .iter()
            .filter(|it| it["replication_state"] == "streaming");
        (streaming.filter(is_current).count() == 2).then_some(primary)
    })
}

fn names_with_tag(server: &Agent, tag: &str) -> Vec<String> {
    let rows = server
        .http
        .get(&format!("/v1/health/service/db?tag={tag}"))
        .json();
    let rows = rows.as_array().unwrap().iter();
    rows.map(|row| row["Service"]["ID"].as_str().unwrap().to_owned())
        .collect()
}

/// Starts the server, with the intentions of the page.
fn start_server(lan: &Lan, home: &Path) -> Agent {
    let server = lan.start(FRONT, "server", home, &["-server", "-bootstrap"], "{}");
    wait_for_leader(&server);

    for line in blocks("sh")[0].lines() {
        let mut command = Command::new(binaries::control());
        command.args(line.replace('\'', "").split(' ').skip(1));
        succeed(command.env("CONSUL_HTTP_ADDR", server.http.address.to_string()));
    }
    server
}

/// Starts the sidecar of the page's caller on free ports, and returns the one for writes.
fn start_calling_sidecar(server: &Agent, home: &Path) -> (Process, SocketAddr) {
    let settings = home.join("shop.toml");
    let on_free_ports = blocks("toml")[1]
        .replace("=5432", "=0")
        .replace("=5433", "=0");
    fs::write(&settings, on_free_ports).unwrap();

    let mut command = Command::new(binaries::sidecar());
    command.args(["--control", &server.http.address.to_string()]);
    let sidecar = Process::start(command.arg("--config").arg(settings));
    let printed: Value = serde_json::from_str(&sidecar.line(LIMIT)).unwrap();
    let port = printed["upstreams"]["primary.db"].as_str().unwrap();
    (sidecar, port.parse().unwrap())
}

fn start_haproxy(lan: &Lan, home: &Path) -> (Process, SocketAddr) {
    let mut settings = fs::read_to_string(file("database/haproxy.cfg")).unwrap();
    for host in 0..FRONT {
        let address = lan.address(host);
        writeln!(
            settings,
            "    server db{host} {address}:5432 maxconn 100 check port 8008"
        )
        .unwrap();
    }
    let path = home.join("haproxy.cfg");
    fs::write(&path, settings).unwrap();

    let mut command = lan.host(FRONT).inside(&needs::program("haproxy"));
    let haproxy = Process::start(command.args(["-db", "-n", "100", "-f"]).arg(path));
    (
        haproxy,
        format!("{}:5000", lan.address(FRONT)).parse().unwrap(),
    )
}

fn pool_at(way: &'static str, runtime: &Runtime, address: SocketAddr) -> Pool {
    Pool::start(way, runtime, move || async move {
        TcpStream::connect(address).await.ok()
    })
}

fn pool_of_sdk(runtime: &Runtime, server: &Agent) -> Pool {
    let _entered = runtime.enter();
    let builder = Client::builder().server(server.http.address.to_string());
    let client = builder.caller("shop").build().unwrap();
    Pool::start("SDK", runtime, move || {
        let client = client.clone();
        async move { client.connect("primary.db.service.consul").await.ok() }
    })
}
