//! The Debian packages: their units are valid, and start the programs with the configuration that
//! comes with them.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use callboard_tests::namespace::Namespace;
use callboard_tests::process::Process;
use callboard_tests::process::succeed;
use callboard_tests::{binaries, needs};

const LIMIT: Duration = Duration::from_secs(60);

#[test]
#[ignore = "needs root for network namespaces: cargo verify"]
fn the_units_of_the_packages_start_both_programs() {
    let dpkg = needs::program("dpkg-deb");
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let out = folder.path().join("out");
    let root = folder.path().join("root");
    let control = binaries::control();
    let programs = control.parent().expect("a program is in a directory");
    let mut build = Command::new(programs.join("packaging"));
    build.arg("debian");
    build.arg("--programs").arg(programs).arg("--out").arg(&out);
    // Programs with symbols are large.
    let built = succeed(build.env("DPKG_DEB_COMPRESSOR_TYPE", "none"));
    assert_eq!(built.lines().count(), 2, "{built}");
    for package in built.lines() {
        let _ = succeed(Command::new(&dpkg).arg("--extract").arg(package).arg(&root));
    }
    check_licences(&root);
    let network = Namespace::make("packages");
    let socket =
        UnixDatagram::bind(folder.path().join("notify")).expect("binding a socket succeeds");
    socket
        .set_read_timeout(Some(LIMIT))
        .expect("setting a time limit succeeds");
    for name in ["callboard", "callboard-sidecar"] {
        for file in [
            format!("man/man1/{name}.1.gz"),
            format!("zsh/vendor-completions/_{name}"),
        ] {
            assert!(root.join("usr/share").join(&file).is_file(), "{file}");
        }
        let mut process = start(name, &root, &network, &folder.path().join("notify"));
        let told = |text: &str| {
            let mut message = [0; 256];
            let length = socket
                .recv(&mut message)
                .unwrap_or_else(|error| panic!("{name}, {text}: {error}"));
            String::from_utf8_lossy(&message[..length]).contains(text)
        };
        while !told("READY=1") {}
        process.terminate();
        while !told("STOPPING=1") {}
        assert!(process.wait(LIMIT).success(), "{}", process.stderr());
    }
}

#[test]
#[ignore = "needs lintian and the packages: cargo verify long packages"]
fn long_lintian_finds_no_error() {
    let files = fs::read_dir(binaries::packages())
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let packages: Vec<_> = files
        .filter(|path| path.extension().is_some_and(|it| it == "deb"))
        .collect();
    assert!(packages.len() >= 2, "{packages:?}");
    succeed(
        Command::new(needs::program("lintian"))
            .args(["--fail-on", "error"])
            .args(packages),
    );
}

/// Each package has the licences of what its binary contains, and of nothing else.
fn check_licences(root: &Path) {
    for (name, is_node) in [("callboard", true), ("callboard-sidecar", false)] {
        let folder = root.join("usr/share/doc").join(name);
        let list =
            fs::read_to_string(folder.join("copyright")).expect("the package has a copyright file");
        let texts = succeed(Command::new("zcat").arg(folder.join("third-party-notices.gz")));
        assert!(
            list.contains("\n  tokio 1.") && !list.contains("proptest"),
            "{list}"
        );
        assert!(texts.contains("Tokio Contributors"));
        for part in ["\nopenraft 0.", "vendor/preact/LICENSE"] {
            assert_eq!(texts.contains(part), is_node, "{name}: {part}");
        }
    }
}

/// Starts the program of a unit as systemd does, with the files of an unpacked package.
fn start(name: &str, root: &Path, network: &Namespace, notify: &Path) -> Process {
    let here = |text: &str| {
        let prefix = |folder: &str| format!("{}{folder}", root.display());
        text.replace("/usr/bin/", &prefix("/usr/bin/"))
            .replace("/etc/", &prefix("/etc/"))
    };
    let path = root.join(format!("usr/lib/systemd/system/{name}.service"));
    let unit = here(&fs::read_to_string(&path).expect("the package has a unit"));
    fs::write(&path, &unit).expect("writing succeeds");
    let analyze = needs::program("systemd-analyze");
    let said = succeed(Command::new(analyze).arg("verify").arg(&path));
    assert!(!said.contains(&format!("{name}.service")), "{said}");
    let settings = root.join("etc/callboard").join(if name == "callboard" {
        "control/callboard.hcl"
    } else {
        "sidecar.toml"
    });
    let text = fs::read_to_string(&settings).expect("the package has a configuration");
    fs::write(
        &settings,
        text.replace("/var/", &format!("{}/var/", root.display())),
    )
    .expect("writing succeeds");
    let command = unit
        .lines()
        .find_map(|line| line.strip_prefix("ExecStart="))
        .expect("a command");
    let mut words = command.split_whitespace();
    let program = words.next().expect("a program");
    Process::start(
        network
            .inside(Path::new(program))
            .args(words)
            .env("NOTIFY_SOCKET", notify),
    )
}
