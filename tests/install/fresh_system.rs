//! The life of the packages on a fresh Debian from `debootstrap`: installation, start and stop as
//! the units say, upgrade, removal.

use std::fs::{self, Permissions};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use callboard_tests::namespace::Namespace;
use callboard_tests::process::Process;
use callboard_tests::process::succeed;
use callboard_tests::{binaries, wait};

const LIMIT: Duration = Duration::from_secs(60);

/// A user of the range that systemd takes for `DynamicUser`.
const DYNAMIC_USER: &str = "61184:61184";

/// An application that responds to one request, when it reads a line.
const SLOW_APPLICATION: &str = r#"
import socket
listener = socket.create_server(("127.0.0.1", 8080))
print("listening", flush=True)
connection, _ = listener.accept()
connection.recv(65536)
print("called", flush=True)
input()
connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ndone")
"#;

/// The root of a system, with a network of its own.
struct System {
    root: PathBuf,
    network: Namespace,
}

/// A running unit.
struct Unit {
    process: Process,
    messages: UnixDatagram,
}

impl System {
    /// The mount of `/proc` ends with the command, because `ip netns exec` gives it mounts of its
    /// own.
    fn command(&self, user: &str) -> Command {
        let mut command = self.network.inside(Path::new("sh"));
        command
            .args(["-c", r#"mount -t proc proc "$0/proc" && exec chroot "$@""#])
            .arg(&self.root);
        command
            .args(["--userspec", user])
            .arg(&self.root)
            .env_clear()
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        command
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        succeed(self.command("root").args(["sh", "-e", "-c", script]))
    }

    /// Starts the `ExecStart` of a unit as its user, and waits until it is ready.
    fn start(&self, name: &str) -> Unit {
        let unit = self.run(&format!(
            "rm -f /run/{name}.notify; cat /lib/systemd/system/{name}.service"
        ));
        let setting = |key: &str| {
            unit.lines()
                .find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
        };
        let user = setting("User")
            .or(setting("DynamicUser").and(Some(DYNAMIC_USER)))
            .expect("the unit has a user");
        if let Some(folders) = setting("StateDirectory") {
            self.run(&format!(
                "cd /var/lib; install -d -o {user} -g {user} -m 700 {folders}"
            ));
        }
        if let Some(folder) = setting("CacheDirectory") {
            self.run(&format!(
                "install -d -m 700 /var/cache/{folder}; chown {user} /var/cache/{folder}"
            ));
        }
        let socket = self.root.join(format!("run/{name}.notify"));
        let messages = UnixDatagram::bind(&socket).expect("binding a socket succeeds");
        messages
            .set_read_timeout(Some(LIMIT))
            .expect("setting a time limit succeeds");
        fs::set_permissions(&socket, Permissions::from_mode(0o777))
            .expect("setting permissions succeeds");
        let mut command = self.command(user);
        command.args(
            setting("ExecStart")
                .expect("the unit has a command")
                .split(' '),
        );
        let unit = Unit {
            process: Process::start(command.env("NOTIFY_SOCKET", format!("/run/{name}.notify"))),
            messages,
        };
        unit.until("READY=1");
        unit
    }
}

impl Unit {
    fn until(&self, text: &str) {
        let mut message = [0; 256];
        loop {
            let length = self
                .messages
                .recv(&mut message)
                .unwrap_or_else(|error| panic!("waiting for {text}: {error}"));
            if String::from_utf8_lossy(&message[..length]).contains(text) {
                return;
            }
        }
    }

    fn stop(mut self, meanwhile: impl FnOnce()) {
        self.process.terminate();
        self.until("STOPPING=1");
        meanwhile();
        assert!(
            self.process.wait(LIMIT).success(),
            "{}",
            self.process.stderr()
        );
    }
}

#[test]
#[ignore = "needs root and the packages: cargo verify long packages"]
fn long_the_packages_install_upgrade_and_leave_nothing_behind() {
    let packages = binaries::packages();
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let root = folder.path().join("root");
    let arguments = [
        "--mount",
        "debootstrap",
        "--variant=minbase",
        "--include=systemd,procps",
        "bookworm",
    ];
    succeed(Command::new("unshare").args(arguments).arg(&root));
    succeed(
        Command::new("sh")
            .args(["-c", r#"cp "$0"/*.deb "$1/tmp""#])
            .arg(packages)
            .arg(&root),
    );
    let system = System {
        root,
        network: Namespace::make("fresh"),
    };

    // The first installation is that of the same packages with a lower version.
    system.run(
        "cd /tmp; mkdir old
         for package in *.deb; do
           dpkg-deb --raw-extract $package unpacked
           sed -i '/^Version:/s/$/~old/' unpacked/DEBIAN/control
           dpkg-deb -Znone --build unpacked old/$package
           rm -r unpacked
         done
         dpkg --install old/*.deb",
    );
    assert_eq!(
        system.run("systemd-analyze verify callboard.service callboard-sidecar.service"),
        ""
    );
    system.run("echo 'node_name = \"edited\"' >> /etc/callboard/control/callboard.hcl");
    let node = system.start("callboard");
    system
        .run("callboard kv put greeting hello; callboard services register -name slow -port 8080");

    assert!(
        system.run("dpkg --install /tmp/*.deb").contains("~old)"),
        "dpkg names the version that it replaces"
    );
    assert_eq!(
        system.run("callboard kv get greeting"),
        "hello\n",
        "the node goes on during the upgrade"
    );
    node.stop(|| {});
    let node = system.start("callboard");
    assert_eq!(
        system.run("callboard kv get greeting; callboard nodes list -o name"),
        "hello\nedited\n"
    );
    a_call_in_flight_survives_the_stop_of_the_sidecar(&system);
    node.stop(|| {});

    system.run(
        "dpkg --remove callboard callboard-sidecar; test ! -e /usr/bin/callboard; ls \
         /var/lib/callboard/*",
    );
    system.run("dpkg --purge callboard callboard-sidecar");
    assert_eq!(system.run("find /etc /usr /var -name '*callboard*'"), "");

    system.run("cd /tmp; dpkg --install callboard_*.deb; callboard init; sh cluster/s1/install.sh");
    let node = system.start("callboard");
    system.run("cd /tmp/cluster; . ./env.sh; sh finish.sh; callboard doctor");
    assert!(
        system
            .run("! sh /tmp/cluster/s1/install.sh")
            .contains("has the data of a cluster")
    );
    node.stop(|| {});
}

fn a_call_in_flight_survives_the_stop_of_the_sidecar(system: &System) {
    let inside = |program: &str| system.network.inside(Path::new(program));
    let (application, mut input) =
        Process::with_input(inside("python3").args(["-c", SLOW_APPLICATION]));
    assert_eq!(application.line(LIMIT), "listening");
    let sidecar = system.start("callboard-sidecar");
    let mut call = Process::start(inside("curl").args([
        "-sS",
        "--noproxy",
        "",
        "-x",
        "127.0.0.1:9100",
        "http://slow.service.consul/",
    ]));
    assert_eq!(application.line(LIMIT), "called");
    sidecar.stop(|| {
        wait::until_true("a closed port", LIMIT, || {
            !succeed(inside("ss").arg("-ltn")).contains(":9100")
        });
        input
            .write_all(b"\n")
            .expect("the application reads its input");
    });
    assert!(call.wait(LIMIT).success(), "{}", call.stderr());
    assert_eq!(call.stdout(), "done\n");
}
