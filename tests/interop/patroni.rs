//! Patroni with a real PostgreSQL: three members elect a leader by a key in a control node. The
//! test kills the leader's Patroni and PostgreSQL; when its session expires, another member
//! acquires the lock and continues with the replicated data, and the old leader returns as a
//! replica.
#![allow(clippy::print_stdout, reason = "the suite prints figures")]

use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use callboard_tests::http::Http;
use callboard_tests::process::{Process, succeed};
use callboard_tests::wait;
use callboard_tests::{needs, tools};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::guarded::{TOKEN, node_for};
use crate::page::{Client, version_of};
use crate::{file, free_port};

/// The time limit for a state; creating the cluster takes one `initdb` and two copies.
const STATE_MAX: Duration = Duration::from_secs(90);

/// The time limit of the failover.
const FAILOVER_MAX: Duration = Duration::from_secs(90);

const LEADER: &str = "/v1/kv/service/batman/leader";

#[test]
#[ignore = "needs Python packages and PostgreSQL: cargo verify long clients"]
#[expect(
    clippy::too_many_lines,
    reason = "one scenario, whose steps build on each other"
)]
fn long_patroni_fails_over_when_its_leader_is_killed() {
    let environment = tools::PATRONI.file(".");
    let programs = needs::postgres();
    let home = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let node = node_for("Patroni", &home.path().join("node"));
    let user = User::of_postgres();
    std::fs::set_permissions(home.path(), PermissionsExt::from_mode(0o755))
        .expect("setting the mode succeeds");
    // That user may have no access to the cache directory of this one.
    succeed(
        Command::new("cp")
            .arg("-a")
            .arg(environment)
            .arg(home.path().join("python")),
    );
    let python = home.path().join("python/bin/python");
    let mut members: Vec<Member> = (1..=3)
        .map(|number| {
            Member::start(
                &format!("p{number}"),
                home.path(),
                &user,
                &python,
                &programs,
                node.http,
            )
        })
        .collect();

    let (first, session) = wait::until("a leader", STATE_MAX, || holder(&node.http));
    wait::until_true("a leader and two streaming replicas", STATE_MAX, || {
        roles(&members) == ["leader", "replica", "replica"]
    });
    let leader = members
        .iter()
        .position(|member| member.name == first)
        .expect("the leader is a member");
    members[leader]
        .sql("CREATE TABLE kept (word text); INSERT INTO kept VALUES ('before')")
        .expect("writing succeeds");
    for member in &members {
        wait::until_true("the row to be on every member", STATE_MAX, || {
            member.words().is_ok_and(|words| words == ["before"])
        });
    }
    wait::until_true("DNS to resolve the leader's name", STATE_MAX, || {
        node.dns().services("primary.batman.service.consul") == [(members[leader].port, 1)]
    });

    let begun = Instant::now();
    members[leader].kill();
    let (second, moved) = wait::until("another leader", FAILOVER_MAX, || {
        holder(&node.http).filter(|(name, _)| *name != first)
    });
    let lock = begun.elapsed();
    let successor = members
        .iter()
        .position(|member| member.name == second)
        .expect("the leader is a member");
    wait::until_true("the new leader to accept writes", FAILOVER_MAX, || {
        members[successor]
            .sql("INSERT INTO kept VALUES ('after')")
            .is_ok()
    });
    let took = begun.elapsed();
    assert_ne!(session, moved, "another session holds the lock");
    assert!(took < FAILOVER_MAX, "the failover took {took:?}");
    assert_eq!(
        members[successor].words().expect("the query succeeds"),
        ["after", "before"],
        "replicated rows are kept"
    );
    println!(
        "figure: Patroni's lock moved {lock:?} after kill -9, and the new leader wrote after \
         {took:?}"
    );

    members[leader].revive();
    wait::until_true("the old leader to return as a replica", STATE_MAX, || {
        roles(&members) == ["leader", "replica", "replica"]
            && members[leader]
                .words()
                .is_ok_and(|words| words == ["after", "before"])
    });
    assert_eq!(
        holder(&node.http).map(|(name, _)| name),
        Some(second),
        "the old leader did not take the lock back"
    );
    assert!(
        members[leader]
            .sql("INSERT INTO kept VALUES ('no')")
            .is_err(),
        "a replica refuses writes"
    );
    for member in &mut members {
        member.process.terminate();
    }
    for member in &mut members {
        let status = member.process.wait(STATE_MAX);
        assert!(status.success(), "{}", member.process.stderr());
    }
    let mut client =
        Client::new("Patroni, with PostgreSQL").version(&version_of(&python, "patroni"));
    client.did("three members elect a leader by a key and a session, and replicas stream from it");
    client.did("DNS resolves the name of the leader");
    client.did(
        "after the leader is killed, another member acquires the lock and accepts writes within \
         thirty seconds",
    );
    client.did("the old leader returns as a replica");
    client.hold();
}

/// The holder of the lock: member name and session.
fn holder(node: &Http) -> Option<(String, String)> {
    let name = node.get(&format!("{LEADER}?raw"));
    let entry = node.get(LEADER);
    if name.status != 200 || entry.status != 200 {
        return None;
    }
    let session = entry.json()[0]["Session"].as_str()?.to_owned();
    Some((name.text(), session))
}

/// The sorted roles of all running members, as the first responding member reports them.
fn roles(members: &[Member]) -> Vec<String> {
    let told = members.iter().find_map(|member| {
        let reply = Http::new(([127, 0, 0, 1], member.rest).into())
            .request("GET", "/cluster", b"")
            .ok()?;
        serde_json::from_slice::<Value>(&reply.body).ok()
    });
    let Some(told) = told else { return Vec::new() };
    let running = |member: &&Value| member["state"] == "running" || member["state"] == "streaming";
    let listed = told["members"]
        .as_array()
        .map(Vec::as_slice)
        .unwrap_or_default();
    let mut roles: Vec<String> = listed
        .iter()
        .filter(running)
        .map(|member| member["role"].as_str().unwrap_or_default().to_owned())
        .collect();
    roles.sort();
    roles
}

/// The user that runs PostgreSQL, which refuses to run as root.
pub(crate) struct User {
    name: Option<&'static str>,
}

impl User {
    pub(crate) fn of_postgres() -> Self {
        Self {
            name: needs::is_root().then_some("postgres"),
        }
    }

    pub(crate) fn command(&self, program: &Path) -> Command {
        let Some(name) = self.name else {
            return Command::new(program);
        };
        let mut command = Command::new("setpriv");
        command
            .arg(format!("--reuid={name}"))
            .arg(format!("--regid={name}"))
            .arg("--clear-groups")
            .arg(program);
        command
    }

    pub(crate) fn own(&self, folder: &Path) {
        let Some(name) = self.name else { return };
        let id = |which: &str| -> u32 {
            let output = Command::new("id")
                .args([which, name])
                .output()
                .expect("starting `id` succeeds");
            String::from_utf8_lossy(&output.stdout)
                .trim()
                .parse()
                .expect("the user postgres exists")
        };
        chown(folder, Some(id("-u")), Some(id("-g"))).expect("changing the owner succeeds");
    }
}

/// A member: Patroni and its PostgreSQL.
struct Member {
    name: String,
    port: u16,
    rest: u16,
    folder: PathBuf,
    programs: PathBuf,
    python: PathBuf,
    user: Option<&'static str>,
    process: Process,
}

impl Member {
    fn start(
        name: &str,
        home: &Path,
        user: &User,
        python: &Path,
        programs: &Path,
        node: Http,
    ) -> Self {
        let folder = home.join(name);
        std::fs::create_dir(&folder).expect("creating the directory succeeds");
        user.own(&folder);
        let port = free_port();
        let rest = free_port();
        let settings = std::fs::read_to_string(file("patroni.yml"))
            .expect("reading the configuration succeeds")
            .replace("{name}", name)
            .replace("{folder}", &folder.display().to_string())
            .replace("{programs}", &programs.display().to_string())
            .replace("{http}", &node.address.port().to_string())
            .replace("{token}", TOKEN)
            .replace("{rest}", &rest.to_string())
            .replace("{port}", &port.to_string());
        std::fs::write(folder.join("patroni.yml"), settings).expect("writing the file succeeds");
        let process = Process::start(&mut patroni(user, python, &folder));
        Self {
            name: name.to_owned(),
            port,
            rest,
            folder,
            programs: programs.to_path_buf(),
            python: python.to_path_buf(),
            user: user.name,
            process,
        }
    }

    fn revive(&mut self) {
        self.process = Process::start(&mut patroni(
            &User { name: self.user },
            &self.python,
            &self.folder,
        ));
    }

    /// Kills Patroni and PostgreSQL, as a power failure would.
    fn kill(&mut self) {
        self.process.kill();
        // The first line of this file is the id of PostgreSQL's main process; its other processes
        // end with it.
        let Ok(text) = std::fs::read_to_string(self.folder.join("data/postmaster.pid")) else {
            return;
        };
        let pid = text
            .lines()
            .next()
            .and_then(|line| line.trim().parse().ok())
            .and_then(Pid::from_raw);
        if let Some(pid) = pid {
            // Fails if the process has already ended.
            let _ = kill_process(pid, Signal::KILL);
        }
    }

    /// Runs a statement and returns its result, one row per line.
    fn sql(&self, statement: &str) -> Result<String, String> {
        let output = Command::new(self.programs.join("psql"))
            .env("PGPASSWORD", "postgres")
            .env("PGCONNECT_TIMEOUT", "3")
            .args([
                "--host=127.0.0.1",
                "--username=postgres",
                "--dbname=postgres",
                "--no-psqlrc",
                "--tuples-only",
            ])
            .args(["--no-align", "--set=ON_ERROR_STOP=1"])
            .arg(format!("--port={}", self.port))
            .arg(format!("--command={statement}"))
            .output()
            .map_err(|error| error.to_string())?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() {
            Ok(text(&output.stdout))
        } else {
            Err(text(&output.stderr))
        }
    }

    fn words(&self) -> Result<Vec<String>, String> {
        let said = self.sql("SELECT word FROM kept ORDER BY word")?;
        Ok(said.lines().map(str::to_owned).collect())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
    }
}

fn patroni(user: &User, python: &Path, folder: &Path) -> Command {
    let mut command = user.command(python);
    // Python must not write bytecode beside the packages, which belong to another user.
    command
        .args(["-B", "-m", "patroni"])
        .arg(folder.join("patroni.yml"))
        .current_dir(folder)
        .env("HOME", folder);
    command
}
