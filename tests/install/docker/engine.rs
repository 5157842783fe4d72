//! A shell on the host of a Docker engine, in a directory for one test.

use std::io::{Seek as _, Write as _};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use callboard_tests::binaries::workspace;
use callboard_tests::needs;

use crate::pages::page::Page;
use crate::pages::run::shows;

/// The beginning of a command line that runs its last argument on that host.
const SHELL: &str = "CALLBOARD_TEST_DOCKER_SHELL";
/// Set if the tests may reconfigure the engine, and reboot its host.
const MAY_REBOOT: &str = "CALLBOARD_TEST_DOCKER_REBOOT";

/// The CPU of a guest is emulated.
const LIMIT: Duration = Duration::from_secs(400);
const DIRECTORY: &str = "/var/tmp/callboard-trial";

/// Each public image, with the instructions that it documents.
const PUBLIC_IMAGES: [(&str, &str); 3] = [
    ("python:3-alpine", r#"CMD ["python3"]"#),
    ("caddy", "EXPOSE 80 443 443/udp 2019"),
    (
        "nginx",
        r#"EXPOSE 80
        STOPSIGNAL SIGQUIT
        ENTRYPOINT ["/docker-entrypoint.sh"]
        CMD ["nginx", "-g", "daemon off;"]"#,
    ),
];

pub(super) struct Engine {
    shell: String,
}

impl Engine {
    pub(super) fn open() -> Engine {
        let shell = std::env::var(SHELL).unwrap_or_else(|_| needs::missing(SHELL));
        let engine = Engine { shell };
        engine.load_images();
        engine
    }

    pub(super) fn that_may_reboot() -> Engine {
        if std::env::var_os(MAY_REBOOT).is_none() {
            needs::unavailable(MAY_REBOOT);
        }
        Engine::open()
    }

    /// Runs commands once, and returns what they print.
    #[track_caller]
    pub(super) fn check(&self, commands: &str, expected: &str) -> String {
        self.check_within(Duration::ZERO, commands, expected)
    }

    /// Repeats commands that only read, until they print the expected lines.
    #[track_caller]
    pub(super) fn until_shown(&self, commands: &str, expected: &str) {
        self.check_within(LIMIT, commands, expected);
    }

    pub(super) fn save(&self, name: &str, text: &str) {
        let mut file = tempfile::tempfile().expect("creating a file succeeds");
        file.write_all(text.as_bytes()).expect("writing succeeds");
        file.rewind().expect("seeking succeeds");
        self.run(
            &format!("mkdir -p $(dirname {name}); cat > {name}"),
            file.into(),
        )
        .expect("saving on the host succeeds");
    }

    /// Saves the files in a part of a page, and runs its commands.
    pub(super) fn follow(&self, text: &str) {
        let page = Page::parse("", text);
        for (position, block) in page.blocks.iter().enumerate() {
            match &block.mark {
                Some((key, name)) if key == "file" => self.save(name, &block.text),
                _ if block.is_repeated() => {
                    self.until_shown(&block.text, page.shown_after(position));
                }
                _ if block.language == "sh" => {
                    self.check(&block.text, page.shown_after(position));
                }
                _ => {}
            }
        }
    }

    pub(super) fn reboot(&self) {
        let id = "/proc/sys/kernel/random/boot_id";
        self.check(
            &format!("cp {id} boot; systemd-run --on-active=2 systemctl reboot"),
            "",
        );
        self.until_shown(&format!("test $(cat {id}) != $(cat boot)"), "");
    }

    /// Gives commands on the host the output of commands in the workspace.
    pub(super) fn pipe(&self, local: &str, remote: &str) {
        let mut source = Command::new("sh")
            .args(["-c", local])
            .current_dir(workspace())
            .stdout(Stdio::piped())
            .spawn()
            .expect("sh starts");
        let result = self.run(remote, source.stdout.take().expect("it is piped").into());

        let status = source.wait().expect("waiting succeeds");
        result.unwrap_or_else(|printed| panic!("{remote}: {printed}"));
        assert!(status.success(), "{local}");
    }

    /// Loads the archives of `cargo images`, and makes the public images that the engine lacks.
    fn load_images(&self) {
        let present = self.check(
            "docker image ls --format '{{.Repository}} {{.Repository}}:{{.Tag}}'",
            "",
        );
        let lacks = |image: &str| present.split_whitespace().all(|name| name != image);

        for name in ["callboard", "callboard-sidecar"] {
            // The time of the archive tells whether an earlier test has loaded it.
            let archive = format!("target/debian/{name}.tar");
            let built = std::os::unix::fs::MetadataExt::mtime(
                &workspace().join(&archive).metadata().expect(&archive),
            );
            if lacks(&format!("{name}:{built}")) {
                let tag = format!("docker tag localhost/{name}:{}", env!("CARGO_PKG_VERSION"));
                self.pipe(
                    &format!("cat {archive}"),
                    &format!("docker load; {tag} {name}; {tag} {name}:{built}"),
                );
            }
        }

        if lacks("callboard-trial-base") {
            self.pipe(
                "bash tests/install/docker/images.sh",
                "docker import - callboard-trial-base",
            );
        }
        for (name, instructions) in PUBLIC_IMAGES.iter().filter(|(name, _)| lacks(name)) {
            self.check(
                &format!(
                    "echo 'FROM callboard-trial-base\n{instructions}' | docker build -t {name} -"
                ),
                "",
            );
        }
    }

    #[track_caller]
    fn check_within(&self, limit: Duration, commands: &str, expected: &str) -> String {
        let start = Instant::now();
        loop {
            match self.run(commands, Stdio::null()) {
                Ok(printed) if shows(&printed, expected) => return printed,
                _ if start.elapsed() < limit => std::thread::sleep(Duration::from_secs(1)),
                Ok(printed) | Err(printed) => {
                    panic!("{commands}\nprinted:\n{printed}\nexpected:\n{expected}")
                }
            }
        }
    }

    fn run(&self, commands: &str, input: Stdio) -> Result<String, String> {
        let script = format!("exec 2>&1; mkdir -p {DIRECTORY}; cd {DIRECTORY}\n{commands}");
        let output = Command::new("sh")
            .args(["-c", &format!("exec {} \"$0\"", self.shell)])
            .arg(format!("bash -e -c '{}'", script.replace('\'', r"'\''")))
            .stdin(input)
            .output()
            .expect("sh starts");

        let printed =
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() {
            Ok(printed)
        } else {
            Err(printed)
        }
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        let logs = if std::thread::panicking() {
            "docker compose ps --all; docker compose logs --tail 25"
        } else {
            ""
        };
        let removal = format!(
            "set +e; {logs}
            docker ps -aq --filter 'name=^shop-api$' | xargs -r docker rm --force
            docker compose --progress quiet down --volumes --remove-orphans --timeout 0
            rm -r {DIRECTORY}"
        );
        let (Ok(printed) | Err(printed)) = self.run(&removal, Stdio::null());
        eprint!("{printed}");
    }
}
