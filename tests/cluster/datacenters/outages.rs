//! Three datacenters with access control, each in a network namespace, while the links of the
//! primary fail.

use std::path::Path;
use std::time::{Duration, Instant};

use callboard_tests::datacenter::{WanServer, tls};
use callboard_tests::dns::Dns;
use callboard_tests::http::Http;
use callboard_tests::member::{self, LONG, Member};
use callboard_tests::network::Network;
use callboard_tests::node::MANAGEMENT;
use callboard_tests::process::succeed;
use callboard_tests::{binaries, wait};
use rustix::process::Signal;
use serde_json::json;

const COPY: &str = "/v1/health/service/web?dc=dc1";

/// The network device of the primary that leads to the asked datacenter is `to1`, and the reverse
/// one `to0`.
struct World {
    servers: Vec<WanServer>,
    networks: [Network; 3],
    folder: tempfile::TempDir,
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    Cut,
    CutToPrimary,
    CutFromPrimary,
    Hung,
}

fn run(network: &Network, line: &str) {
    let (program, arguments) = line.split_once(' ').unwrap();
    succeed(
        network
            .inside(Path::new(program))
            .args(arguments.split(' ')),
    );
}

impl World {
    fn start(purpose: &str) -> World {
        callboard_tests::needs::root();
        // The addresses of a network derive from the thread that makes it.
        let make = |number| {
            std::thread::scope(|scope| {
                scope
                    .spawn(|| Network::make(&format!("{purpose}{number}")))
                    .join()
            })
        };
        let networks = [0, 1, 2].map(|number: usize| make(number).unwrap().unwrap());
        for (one, two) in [(0, 1), (0, 2), (1, 2)] {
            run(
                &networks[one],
                &format!(
                    "ip link add to{two} type veth peer name to{one} netns {}",
                    networks[two].name()
                ),
            );
            for (from, to) in [(one, two), (two, one)] {
                run(&networks[from], &format!("ip link set to{to} up"));
                run(
                    &networks[from],
                    &format!("ip route add {} dev to{to}", networks[to].far),
                );
            }
        }
        let folder = tempfile::tempdir().unwrap();
        let start = |(name, network): (&str, &Network)| {
            let tokens = json!({
                "initial_management": MANAGEMENT,
                "replication": MANAGEMENT,
                "dns": MANAGEMENT,
                "agent_recovery": member::RECOVERY,
            });
            let settings = json!({
                "primary_datacenter": "dc1", "retry_join_wan": [networks[0].far], "tls": tls(folder.path(), name, "server"),
                "acl": {"enabled": true, "default_policy": "deny", "tokens": tokens},
                // Each server has a network of its own. A join address without a port stands for
                // this one.
                "ports": {"serf_wan": 8302},
            });
            let flags = [
                "-server",
                "-bootstrap",
                "-datacenter",
                name,
                "-dns-port",
                "8600",
                "-http-port",
                "8500",
            ];
            let mut member = Member::at(
                &network.far,
                network.inside(&binaries::control()),
                name,
                folder.path(),
                &flags,
                &settings.to_string(),
            );
            member.http = member.http.with_token(MANAGEMENT);
            WanServer {
                member,
                datacenter: name.to_owned(),
                wan: network.far.clone(),
            }
        };
        let servers: Vec<WanServer> = ["dc1", "dc2", "dc3"]
            .into_iter()
            .zip(&networks)
            .map(start)
            .collect();
        for name in ["dc1", "dc2", "dc3"] {
            servers[1].until_reached(name);
        }
        World {
            servers,
            networks,
            folder,
        }
    }

    fn http(&self, number: usize) -> Http {
        self.servers[number].member.http.with_token(MANAGEMENT)
    }

    fn register(&self, node: &str, notes: &str) {
        let check = json!({"Name": "up", "Status": "passing", "Output": notes});
        self.http(0).put_json(
            "/v1/catalog/register",
            &json!({
                "Node": node,
                "Address": "10.0.0.1",
                "Service": {"Service": "web"},
                "Check": check,
            }),
        );
    }

    /// A wrong hardware address makes packets vanish without an error.
    fn set(&self, fault: Fault, is_on: bool) {
        let directions: &[(usize, usize)] = match fault {
            Fault::Cut => &[(0, 1), (1, 0)],
            Fault::CutToPrimary => &[(1, 0)],
            Fault::CutFromPrimary => &[(0, 1)],
            Fault::Hung if is_on => return self.servers[0].hang(),
            Fault::Hung => return self.servers[0].member.process.signal(Signal::CONT),
        };
        for &(from, to) in directions {
            let verb = if is_on { "replace" } else { "delete" };
            run(
                &self.networks[from],
                &format!(
                    "ip neigh {verb} {} lladdr 02:00:00:00:00:01 dev to{to}",
                    self.networks[to].far
                ),
            );
        }
    }

    fn until_equal(&self) {
        wait::until_true("a copy that equals its origin", 2 * LONG, || {
            let copy = self.http(1).get(&format!("{COPY}&stale"));
            let origin = self.http(0).get(COPY);
            copy.header("x-consul-knownleader") == Some("true")
                && (copy.index(), copy.body) == (origin.index(), origin.body)
        });
    }

    /// Reads the copy by HTTP and DNS, and returns how long both took.
    fn read_copy(&self) -> Duration {
        let begun = Instant::now();
        assert_eq!(
            self.http(1).get(COPY).ok().json()[0]["Node"]["Address"],
            "10.0.0.1"
        );
        assert_eq!(
            Dns::new(self.servers[1].member.dns.unwrap())
                .addresses("web.service.dc1.consul")
                .len(),
            1
        );
        begun.elapsed()
    }

    fn use_the_other_datacenters(&self, service: &str) {
        let here = self.http(1);
        assert_eq!(
            [
                here.put("/v1/kv/a", "x").status,
                here.put("/v1/kv/a?dc=dc3", "x").status
            ],
            [200; 2]
        );
        let token = here
            .put_json(
                "/v1/acl/token",
                &json!({"Local": true, "ServiceIdentities": [{"ServiceName": service}]}),
            )
            .json();
        let leaf = here.request_as(
            token["SecretID"].as_str(),
            "GET",
            &format!("/v1/agent/connect/ca/leaf/{service}"),
            b"",
        );
        assert_eq!(leaf.unwrap().status, 200);
    }
}

#[test]
#[ignore = "needs root: cargo verify"]
fn a_secondary_goes_on_while_its_link_is_cut_or_hangs() {
    let mut world = World::start("outage");
    world.register("first", "");
    wait::until_true("the saved copy", LONG, || {
        world.until_equal();
        world.folder.path().join("dc2/copies").exists()
    });
    for (number, fault) in [
        Fault::Cut,
        Fault::CutToPrimary,
        Fault::CutFromPrimary,
        Fault::Hung,
    ]
    .into_iter()
    .enumerate()
    {
        world.set(fault, true);
        let begun = Instant::now();
        let first = world.read_copy();
        assert_eq!(world.http(1).put("/v1/kv/a?dc=dc1", "x").status, 500);
        let failed = begun.elapsed();
        let later = world.read_copy();
        world.use_the_other_datacenters(&format!("s{number}"));
        world.servers[1].member.restart();
        member::wait_for_leader(&world.servers[1].member);
        let restarted = world.read_copy();
        println!(
            "figure: {fault:?}: a request failed after {failed:.1?}; the copy took {first:.0?} at \
             first, then {later:.0?}, and {restarted:.0?} after a restart"
        );
        assert!(
            failed < Duration::from_secs(15)
                && first.max(later).max(restarted) < Duration::from_secs(5)
        );
        if matches!(fault, Fault::Hung) {
            world.set(fault, false);
            world.register("last", "");
        } else {
            world.register(&format!("n{number}"), "");
            world.set(fault, false);
        }
        world.until_equal();
    }
}

#[test]
#[ignore = "needs root: cargo verify"]
fn a_slow_link_stays_up_and_delays_no_read_of_a_copy() {
    let world = World::start("slow");
    world.register("first", "");
    world.until_equal();
    // The rows take several seconds at this rate, and greetings wait behind them.
    run(
        &world.networks[0],
        "tc qdisc add dev to1 root tbf rate 300kbit burst 5k latency 30s",
    );
    (0..50).for_each(|number| world.register(&format!("n{number}"), &"x".repeat(4000)));
    assert!(world.read_copy() < Duration::from_secs(5));
    world.use_the_other_datacenters("api");
    world.until_equal();
    assert!(
        !world.servers[1]
            .member
            .process
            .stderr()
            .contains("no response within")
    );
}
