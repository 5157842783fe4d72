//! The TCP checks of a sidecar and of a node do not harm the server that they check.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use callboard_tests::namespace::{Namespace, ip};
use callboard_tests::node::Node;
use callboard_tests::process::{Process, succeed};
use callboard_tests::{binaries, needs, wait};
use serde_json::json;
use socket2::{Domain, Socket, Type};

use crate::upstreams::stage::{LIMIT, Sidecar};

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: TCP_QUICKACK")]
fn checks_leave_the_accept_queue_of_a_busy_server_empty() -> std::io::Result<()> {
    let server = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    server.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into())?;
    server.listen(5)?;
    server.set_nonblocking(true)?;
    let port = server.local_addr()?.as_socket().map_or(0, |it| it.port());

    let node = Node::dev();
    let checks = vec![json!({"TCP": format!("127.0.0.1:{port}"), "Interval": "1s"}); 8];
    let instance = json!({"Name": "by-node", "Port": port, "Checks": checks});
    node.http.put_json("/v1/agent/service/register", &instance);
    let settings = format!("service = {{ name = 'by-sidecar', port = {port} }}");
    let _sidecar = Sidecar::start(&node, &settings);

    for service in ["by-node", "by-sidecar"] {
        let passing = format!("/v1/health/service/{service}?passing");
        wait::until_true(service, LIMIT, || {
            node.http.get(&passing).json() != json!([])
        });
    }

    // A checker that is stalled for 200 ms completes its handshake.
    let mut queued = 0;
    while !server
        .accept()
        .is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    {
        queued += 1;
    }
    assert!(queued <= 2, "{queued} connections");
    Ok(())
}

#[test]
#[ignore = "needs MariaDB and root: cargo verify long harmless"]
fn long_checks_do_not_make_mariadb_block_their_host() -> std::io::Result<()> {
    // MariaDB never blocks 127.0.0.1.
    const HOST: &str = "10.77.0.1";
    let host = Namespace::make("mariadb");
    ip(&["-n", host.name(), "address", "add", HOST, "dev", "lo"]).map_err(std::io::Error::other)?;
    let run = |program: &Path, arguments: &str| {
        let mut command = host.inside(program);
        command.args(arguments.split_whitespace());
        command
    };

    let directory = tempfile::tempdir()?;
    let path = directory.path().display();
    let server = format!("--no-defaults --user=root --datadir={path}/data --tmpdir={path}");
    let install = needs::program("mariadb-install-db");
    succeed(Command::new(install).args(server.split(' ')));
    let server = format!("{server} --socket={path}/socket --bind-address={HOST}");

    // It counts only for an address that has a name. Each command in the namespace has its own mounts.
    std::fs::write(directory.path().join("hosts"), format!("{HOST} db\n"))?;
    let mariadbd = needs::program("mariadbd");
    let script = format!(
        "mount --bind {path}/hosts /etc/hosts && exec {} {server}",
        mariadbd.display()
    );
    let _server = Process::start(run(Path::new("sh"), "-c").arg(script));

    let query = |login: &str, sql: &str| {
        let login = format!("--no-defaults --skip-column-names {login} --execute");
        run(&needs::program("mariadb"), &login).arg(sql).output()
    };
    let as_root = format!("--socket={path}/socket");
    wait::until_true("MariaDB to start", LIMIT, || {
        let created = query(&as_root, "CREATE USER shop IDENTIFIED BY 'secret'");
        created.is_ok_and(|output| output.status.success())
    });

    // Each of the two makes more than a hundred checks.
    let checks = vec![json!({"TCP": format!("{HOST}:3306"), "Interval": "1s"}); 16];
    let definition = json!({"service": {"name": "by-node", "port": 3306, "checks": checks}});
    std::fs::write(directory.path().join("db.json"), definition.to_string())?;
    let agent = format!("agent -dev -config-file {path}/db.json");
    let _node = Process::start(&mut run(&binaries::control(), &agent));
    let settings = format!(
        "service = {{ name = 'db', port = 3306, address = '{HOST}', check_interval = '50ms' }}"
    );
    std::fs::write(directory.path().join("sidecar.toml"), settings)?;
    let flags = format!("--config {path}/sidecar.toml");
    let sidecar = Process::start(&mut run(&binaries::sidecar(), &flags));
    wait::until_true("the check to pass", LIMIT, || {
        sidecar.stderr().contains("check passes")
    });
    std::thread::sleep(Duration::from_secs(12));

    let login = format!("--host={HOST} --user=shop --password=secret");
    let output = query(&login, "SELECT 1")?;
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{error}");
    Ok(())
}
