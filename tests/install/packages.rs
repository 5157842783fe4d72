//! The Debian packages: their units are valid, and start the programs with the configuration that
//! comes with them.

use std::fs;
use std::path::Path;
use std::process::Command;

use callboard_tests::process::succeed;
use callboard_tests::{binaries, needs};

use crate::site::{OWN, Site};

/// Builds a package whose configuration is a conffile, as on some hosts. The host's dpkg knows no
/// other package, and fails if it has a question.
const PREPARE: &str = "rm /usr/local/bin/callboard*
    put() { dpkg --force-depends --force-unsafe-io --install \"$@\"; }
    install -D /dev/null out/callboard/etc/callboard/control/callboard.hcl
    echo /etc/callboard/control/callboard.hcl >out/callboard/DEBIAN/conffiles
    sed -i '/^Version:/s/$/~earlier/' out/callboard/DEBIAN/control
    dpkg-deb -Znone --build out/callboard earlier.deb";

#[test]
#[ignore = "needs root for network namespaces: cargo verify"]
fn the_packages_start_both_programs_and_keep_the_configuration_of_init() {
    let dpkg = needs::program("dpkg-deb");
    let mut site = Site::new(&[]);
    let out = site.host(OWN).home.join("out");
    let root = site.host(OWN).home.join("root");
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
    for name in ["callboard", "callboard-sidecar"] {
        for file in [
            format!("man/man1/{name}.1.gz"),
            format!("zsh/vendor-completions/_{name}"),
        ] {
            assert!(root.join("usr/share").join(&file).is_file(), "{file}");
        }
    }

    site.check(OWN, PREPARE, "");
    let start = "put out/*.deb; systemd-analyze verify callboard.service callboard-sidecar.service
        systemctl enable --now callboard callboard-sidecar; systemctl reload callboard callboard-sidecar";
    site.check(OWN, start, "");
    site.until_shown(OWN, "curl -fsS 127.0.0.1:9102/ready", "ready");
    let purge =
        "dpkg --purge callboard callboard-sidecar; find /etc /var -name '*callboard*' | wc -l";
    site.check(OWN, purge, "0");

    let secure = "put earlier.deb; callboard init; sh cluster/s1/install.sh
        systemctl enable --now callboard; sh cluster/finish.sh; . cluster/env.sh; callboard kv put a kept";
    site.check(OWN, secure, "");
    let upgrade = "put out/*.deb; put out/callboard_*.deb
        cmp cluster/s1/callboard.hcl /etc/callboard/control/callboard.hcl; systemctl restart callboard";
    site.check(OWN, upgrade, "");
    site.until_shown(OWN, "callboard kv get a", "kept");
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
