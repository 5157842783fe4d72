//! `init` refuses a host that could not work, before it asks a server. `tests/install` adds hosts
//! to a running cluster.

use crate::run::{command_at, finish};

#[test]
fn a_host_that_cannot_work_is_refused_with_the_reason() {
    let folder = tempfile::tempdir().unwrap();
    for (line, code, part) in [
        (
            "-prometheus",
            1,
            "name the directory that `callboard init` created",
        ),
        ("local", 0, "Created"),
        (
            "-client s1=192.0.2.9 local",
            2,
            "the loopback address 127.0.0.1",
        ),
        ("-server s1=192.0.2.1", 0, "callboard init -client"),
        ("-client s1=192.0.2.1", 5, "is the address of s1"),
        ("-client S1=192.0.2.9", 5, "cluster/s1 exists"),
        ("-client s1=2001:db8::1", 2, "another IP version"),
        (
            "-client s1=192.0.2.9 -client s1=192.0.2.10",
            2,
            "-client is repeated",
        ),
        (
            "-client s1=192.0.2.9 -service web=80 -service db=81",
            2,
            "-service is repeated",
        ),
        ("-client s1=192.0.2.9 -service web", 2, "such as web=8080"),
        ("-client s1=192.0.2.9 -service web=8500", 2, "another use"),
        (
            "-client s1=192.0.2.9 -service web=80 -upstream db=80",
            2,
            "another use",
        ),
        (
            "-client s1=192.0.2.9 -service web=80 -upstream db=81 -upstream db=82",
            2,
            "db twice",
        ),
        ("-client s1=192.0.2.9 -upstream db=81", 2, "-service"),
        (
            "-client s1=192.0.2.9 -datacenter dc2",
            2,
            "cannot be used with",
        ),
        (
            "-server s1=192.0.2.1 -service web=80 new",
            2,
            "cannot be used with",
        ),
    ] {
        let output =
            finish(command_at("unix:///nonexistent", &format!("init {line}")).current_dir(&folder));
        assert!(
            output.code == code && (output.stdout.contains(part) || output.stderr.contains(part)),
            "{line}: {output:?}"
        );
    }
}
