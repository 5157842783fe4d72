//! The cluster that every test begins with.

use callboard_tests::member::{LONG, Member, wait_for_leader, wait_for_voters};
use callboard_tests::port::with_fixed_ports;
use callboard_tests::wait;
use tempfile::TempDir;

/// Three servers with their data on disk.
pub(crate) struct Cluster {
    pub(crate) servers: [Member; 3],
    _data: TempDir,
}

impl Cluster {
    /// Starts the servers, and waits until one of them may fail.
    pub(crate) fn start() -> Cluster {
        let data = tempfile::tempdir().unwrap();
        let servers = ["s1", "s2", "s3"].map(|name| {
            let flags = with_fixed_ports(&["-server", "-bootstrap-expect", "3", "-dns-port", "0"]);
            Member::start(name, data.path(), &flags)
        });

        servers[1].join(&servers[0]);
        servers[2].join(&servers[0]);
        for server in &servers {
            wait_for_leader(server);
        }
        wait_for_voters(&servers);

        Cluster {
            servers,
            _data: data,
        }
    }

    /// The addresses of the HTTP API, as the SDK and the sidecar take them.
    pub(crate) fn urls(&self) -> Vec<String> {
        let url = |server: &Member| format!("http://{}", server.http.address);
        self.servers.iter().map(url).collect()
    }

    /// Waits until a server leads, and returns its position.
    pub(crate) fn leader(&self) -> usize {
        wait::until("a server to lead", LONG, || {
            self.servers.iter().position(Member::leads)
        })
    }

    /// Waits until the own copy of every server has this many passing instances of a service.
    pub(crate) fn wait_for_instances(&self, service: &str, count: usize) {
        let path = format!("/v1/health/service/{service}?passing&stale");
        for server in &self.servers {
            let what = format!("{count} instances of {service} at {}", server.name);
            wait::until_true(&what, LONG, || {
                let instances = server.get(&path);
                instances.is_some_and(|instances| instances.as_array().unwrap().len() == count)
            });
        }
    }
}

/// Waits until the own copy of a server has a value.
pub(crate) fn wait_for_key(server: &Member, key: &str, value: &str) {
    let what = format!("{key} = {value} at {}", server.name);
    wait::until_true(&what, LONG, || {
        server.http.get(&format!("/v1/kv/{key}?raw&stale")).text() == value
    });
}
