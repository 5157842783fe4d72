//! The members of the database: on each host an agent, a sidecar, Patroni and PostgreSQL, with the
//! settings of `sidecar/docs/database.md`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use callboard_tests::http::Http;
use callboard_tests::lan::Lan;
use callboard_tests::member::Member as Agent;
use callboard_tests::process::{Process, succeed};
use callboard_tests::{binaries, needs, tools};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::file;
use crate::patroni::User;

/// Python's arguments for the two programs, whose scripts name the interpreter in the cache.
const PATRONI: &[&str] = &["-m", "patroni"];
const PATRONICTL: &[&str] = &["-c", "from patroni.ctl import ctl; ctl()", "--config-file"];

/// Returns the blocks of the page in a language.
pub(super) fn blocks(language: &str) -> Vec<String> {
    let page = fs::read_to_string(binaries::workspace().join("sidecar/docs/database.md")).unwrap();
    let fenced = page.split("```").skip(1).step_by(2);
    let blocks = fenced.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'));
    blocks.map(str::to_owned).collect()
}

/// Changes the lines that the page marks, from the first member to another one.
fn for_member(block: &str, number: usize) -> String {
    let lines = block.lines().map(|line| {
        if !line.ends_with("# change on each host") {
            return line.to_owned();
        }
        line.replace("db1", &format!("db{number}"))
            .replace("127.0.2.1", &format!("127.0.2.{number}"))
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Copies Patroni into `home`, because its user may have no access to the cache of this one.
pub(super) fn copy_patroni(home: &Path) {
    fs::set_permissions(home, PermissionsExt::from_mode(0o755)).unwrap();
    let mut copy = Command::new("cp");
    succeed(
        copy.arg("-a")
            .arg(tools::PATRONI.file("."))
            .arg(home.join("python")),
    );
}

pub(super) struct Member<'a> {
    lan: &'a Lan,
    pub(super) host: usize,
    pub(super) name: String,
    folder: PathBuf,
    patroni: Process,
    sidecar: Process,
    _agent: Agent,
}

impl<'a> Member<'a> {
    pub(super) fn start(lan: &'a Lan, host: usize, home: &Path, server: &Agent) -> Self {
        let number = host + 1;
        let name = format!("db{number}");
        let agent = lan.start(host, &name, home, &["-retry-join", &server.gossip], "{}");

        let settings = home.join(format!("{name}.toml"));
        fs::write(&settings, for_member(&blocks("toml")[0], number)).unwrap();
        let mut sidecar = lan.host(host).inside(&binaries::sidecar());
        sidecar.arg("--config").arg(settings);
        // The ports are open for HAProxy.
        sidecar.args([
            "--allow-open-port",
            "--control",
            &agent.http.address.to_string(),
        ]);

        // Patroni merges the files of a directory, in the order of their names.
        let folder = home.join(format!("{name}-patroni"));
        fs::create_dir_all(folder.join("settings")).unwrap();
        User::of_postgres().own(&folder);
        let of_page = for_member(&blocks("yaml")[0], number);
        let of_test = fs::read_to_string(file("database/patroni.yml"))
            .unwrap()
            .replace("{agent}", &agent.http.address.to_string())
            .replace("{folder}", &folder.to_string_lossy())
            .replace("{programs}", &needs::postgres().to_string_lossy());
        fs::write(folder.join("settings/1.yml"), of_page).unwrap();
        fs::write(folder.join("settings/2.yml"), of_test).unwrap();

        Member {
            sidecar: Process::start(&mut sidecar),
            patroni: Process::start(&mut patroni(lan, host, &folder, PATRONI)),
            _agent: agent,
            lan,
            host,
            name,
            folder,
        }
    }

    /// Returns what Patroni says about its member.
    pub(super) fn state(&self) -> Value {
        let address = format!("{}:8008", self.lan.address(self.host));
        let reply = Http::new(address.parse().unwrap()).request("GET", "/patroni", b"");
        let state = reply
            .ok()
            .and_then(|it| serde_json::from_slice(&it.body).ok());
        state.unwrap_or_default()
    }

    /// Runs statements as the superuser.
    pub(super) fn sql(&self, statements: &str) {
        let mut psql = self
            .lan
            .host(self.host)
            .inside(&needs::postgres().join("psql"));
        psql.args(["--no-psqlrc", "postgres://postgres:postgres@127.0.0.1"]);
        succeed(psql.args(["--command", statements]));
    }

    /// Runs `patronictl` on this host. It calls the primary through the mesh.
    pub(super) fn switch_over(&self, to: &str) {
        let mut control = patroni(self.lan, self.host, &self.folder, PATRONICTL);
        let said = succeed(control.args(["switchover", "--force", "--candidate", to]));
        assert!(said.contains("Successfully switched over"), "{said}");
    }

    /// Returns when this member has begun a timeline, which PostgreSQL does at its promotion.
    pub(super) fn promoted_at(&self, timeline: u32) -> SystemTime {
        let history = format!("data/pg_wal/{timeline:08X}.history");
        let history = fs::metadata(self.folder.join(history)).unwrap();
        history.modified().unwrap()
    }

    /// Kills Patroni and the main process of PostgreSQL, with which its others end.
    pub(super) fn kill(&mut self) {
        let lock = fs::read_to_string(self.folder.join("data/postmaster.pid")).unwrap();
        let pid = lock.lines().next().unwrap().parse().unwrap();
        self.patroni.kill();
        kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
    }

    pub(super) fn revive(&mut self) {
        self.patroni = Process::start(&mut patroni(self.lan, self.host, &self.folder, PATRONI));
    }
}

impl Drop for Member<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!(
                "{}:\n{}{}",
                self.name,
                self.sidecar.stderr(),
                self.patroni.stderr()
            );
        }
        // PostgreSQL leaves the process group of Patroni.
        self.lan.host(self.host).kill_processes();
    }
}

/// Builds a command for Python on a host. The directory with the settings follows the `program`.
fn patroni(lan: &Lan, host: usize, folder: &Path, program: &[&str]) -> Command {
    let as_user = User::of_postgres().command(&folder.join("../python/bin/python"));
    let mut command = lan.host(host).inside(as_user.get_program().as_ref());
    command
        .args(as_user.get_args())
        .arg("-B")
        .args(program)
        .arg(folder.join("settings"))
        .current_dir(folder)
        .env("HOME", folder);
    command
}
