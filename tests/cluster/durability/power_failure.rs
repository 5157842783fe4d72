//! All servers lose power, and not all return.

use callboard_tests::member::{LONG, Member, wait_for_leader, wait_for_voters};
use callboard_tests::port::with_fixed_ports;
use callboard_tests::wait;
use serde_json::{Map, json};

/// After their restart, the two do not hear which release the third runs.
#[test]
fn two_of_three_servers_restore_their_own_snapshot() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let settings = r#"{"autopilot": {"cleanup_dead_servers": false}}"#;
    let mut servers = ["s1", "s2", "s3"].map(|name| {
        let flags = with_fixed_ports(&["-server", "-bootstrap-expect", "3"]);
        Member::configured(name, dir.path(), &flags, settings)
    });
    servers[1].join(&servers[0]);
    servers[2].join(&servers[0]);
    wait_for_voters(&servers);
    for name in ["s1", "s2"] {
        wait::until_true("the releases of the others to be stored", LONG, || {
            let stored = std::fs::read(dir.path().join(name).join("readers.json"));
            let readers = stored.map(|bytes| serde_json::from_slice::<Map<_, _>>(&bytes));
            readers.is_ok_and(|readers| readers.is_ok_and(|readers| readers.len() == 2))
        });
    }

    let web = json!({"Node": "host", "Address": "127.0.0.1", "Service": {"Service": "web"}});
    servers[0].http.put_json("/v1/catalog/register", &web);
    let weight = "/v1/decisions/weight/host?instance=web";
    servers[0].put(&format!("{weight}&passing=5"), b"");
    servers[0].put("/v1/kv/a", b"saved");
    let snapshot = servers[0].http.get("/v1/snapshot").ok().body;
    let _ = servers[0].http.delete(weight).ok();
    servers[0].put("/v1/kv/a", b"later");

    for server in &mut servers {
        server.process.kill();
    }
    servers[..2].iter_mut().for_each(Member::restart);
    servers[..2].iter().for_each(wait_for_leader);

    let index = servers[0].http.get("/v1/kv/a?consistent").index();
    servers[0].put("/v1/snapshot", &snapshot);
    for server in &servers[..2] {
        let key = server.http.get("/v1/kv/a?raw&consistent");
        assert_eq!(key.text(), "saved");
        assert!(key.index() > index, "watchers notice the restore");

        let rows = server.http.get("/v1/health/service/web?consistent").json();
        assert_eq!(rows[0]["Service"]["Weights"]["Passing"], 5);
    }
}
