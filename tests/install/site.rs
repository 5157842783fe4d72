//! Hosts on which a page is followed: runs each block of commands on the hosts that its first line
//! names, and compares the output with the page.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::{Duration, Instant};

use callboard_tests::process::succeed;

use crate::hosts::{Host, LIMIT, Switch};
use crate::pages::page::Page;
use crate::pages::run::shows;

/// The reader's own computer.
pub(crate) const OWN: &str = "own";

pub(crate) struct Site {
    /// The directory that the reader copies to each host, and its address. Where the page has the
    /// commands that copy, it is only the name of the host.
    plan: &'static [(&'static str, &'static str)],
    hosts: BTreeMap<String, Host>,
    switch: Switch,
}

impl Site {
    pub(crate) fn new(plan: &'static [(&str, &str)]) -> Site {
        let switch = Switch::make();
        Site {
            plan,
            hosts: [(OWN.to_owned(), switch.host(OWN, "10.0.0.100"))].into(),
            switch,
        }
    }

    pub(crate) fn host(&mut self, name: &str) -> &mut Host {
        if !self.hosts.contains_key(name) {
            let (folder, address) = self
                .plan
                .iter()
                .find(|(it, _)| it.rsplit('/').next() == Some(name))
                .expect("a known host");
            let host = self.switch.host(name, address);
            if *folder != name {
                succeed(
                    Command::new("cp")
                        .arg("-r")
                        .arg(self.hosts[OWN].home.join(folder))
                        .arg(&host.home),
                );
            }
            self.hosts.insert(name.to_owned(), host);
        }
        self.hosts.get_mut(name).expect("the host exists")
    }

    /// Runs commands once.
    #[track_caller]
    pub(crate) fn check(&mut self, name: &str, commands: &str, expected: &str) {
        self.check_within(Duration::ZERO, name, commands, expected);
    }

    /// Repeats commands that only read, until they print the expected lines.
    #[track_caller]
    pub(crate) fn until_shown(&mut self, name: &str, commands: &str, expected: &str) {
        self.check_within(LIMIT, name, commands, expected);
    }

    #[track_caller]
    fn check_within(&mut self, limit: Duration, name: &str, commands: &str, expected: &str) {
        let start = Instant::now();
        loop {
            match self.host(name).run(commands) {
                Ok(printed) if shows(&printed, expected) => return,
                _ if start.elapsed() < limit => {
                    std::thread::sleep(Duration::from_millis(300));
                }
                Ok(printed) | Err(printed) => {
                    panic!("on {name}:\n{commands}\nprinted:\n{printed}\nexpected:\n{expected}")
                }
            }
        }
    }

    /// Repeats a command that only reads, until it succeeds.
    #[track_caller]
    pub(crate) fn until(&mut self, name: &str, command: &str) {
        let repeated = format!(
            "end=$((SECONDS + 90)); until {{ {command}; }} &>/dev/null; do
              if ((SECONDS > end)); then {command}; false; break; fi; sleep 0.2
            done"
        );
        self.check(name, &repeated, "");
    }

    #[track_caller]
    pub(crate) fn refused(&mut self, name: &str, command: &str, reason: &str) {
        let printed = self.host(name).run(command).expect_err(command);
        assert!(printed.contains(reason), "{command}: {printed}");
    }

    /// Sets `KEY` to one new gossip key on each host, as a page asks its reader to.
    pub(crate) fn share_gossip_key(&mut self, names: &[&str]) {
        let key = self.host(OWN).run("callboard keygen");
        let command = format!("KEY={}", key.expect("a key is made").trim());
        for name in names {
            self.check(name, &command, "");
        }
    }

    /// Starts a cluster with these servers, and leaves a shell with the deploy token beside its
    /// directory.
    pub(crate) fn start_cluster(&mut self, servers: &[&str]) {
        let mut init = "callboard init".to_owned();
        for (name, address) in self.plan.iter().filter(|it| servers.contains(&it.0)) {
            init += &format!(" -server {name}={address}");
        }
        self.check(OWN, &init, "");
        for name in servers {
            self.install(name, &format!("cluster/{name}"));
        }
        self.check(OWN, "sh cluster/finish.sh; . cluster/deploy/env.sh", "");
    }

    /// Copies a part of the cluster's directory to its host, and installs it.
    pub(crate) fn install(&mut self, name: &str, part: &str) {
        self.host(name);
        self.check(OWN, &format!("scp -r {part} {name}:"), "");
        self.check(name, &format!("sh {name}/install.sh"), "");
    }

    /// Adds lines to `site.toml`, and applies it.
    #[track_caller]
    pub(crate) fn apply(&mut self, lines: &str) {
        let add = format!("cat >>site.toml <<'END'\n{lines}\nEND\ncallboard site apply");
        self.check(OWN, &add, "");
    }

    #[track_caller]
    pub(crate) fn sync(&mut self, name: &str, expected: &str) {
        self.check(name, "callboard site sync", expected);
    }

    /// Invites a host with the management token in this file, and returns the command for it.
    #[track_caller]
    pub(crate) fn invite(&mut self, name: &str, token_file: &str) -> String {
        let invite = format!("callboard site invite -token-file {token_file} {name} | tail -1");
        self.host(OWN).run(&invite).expect("the host is invited")
    }

    pub(crate) fn follow(&mut self, page: &str) {
        for step in steps(page) {
            let limit = if step.is_repeated {
                LIMIT
            } else {
                Duration::ZERO
            };
            self.check_within(limit, &step.host, &step.commands, &step.expected);
        }
    }
}

/// A block of a page on one host.
pub(crate) struct Step {
    pub(crate) host: String,
    pub(crate) commands: String,
    expected: String,
    is_repeated: bool,
}

/// A block for several hosts is written for the first of them. It runs on each after `# On`, and on
/// the reader's computer for each after `# For`.
pub(crate) fn steps(page: &str) -> Vec<Step> {
    let page = Page::parse("", page);
    let mut steps = Vec::new();
    for (at, block) in page.blocks.iter().enumerate() {
        if let Some((_, name)) = block.mark.as_ref().filter(|(key, _)| key == "file") {
            steps.push(Step {
                host: OWN.to_owned(),
                commands: format!("cat >'{name}' <<'END_OF_BLOCK'\n{}END_OF_BLOCK", block.text),
                expected: String::new(),
                is_repeated: false,
            });
        }
        if block.language != "sh" || block.mark.as_ref().is_some_and(|(key, _)| key == "not run") {
            continue;
        }
        let expected = page.shown_after(at);
        let is_repeated = block.is_repeated();

        let block = block.text.as_str();
        let is_remote = block.starts_with("# On ");
        let (names, commands) = block
            .strip_prefix(if is_remote { "# On " } else { "# For " })
            .and_then(|it| it.split_once('\n'))
            .unwrap_or((OWN, block));
        let names: Vec<_> = names
            .split([' ', ','])
            .filter(|word| !["", "and", "likewise", "on", "for"].contains(word))
            .collect();
        for name in &names {
            steps.push(Step {
                host: if is_remote { name } else { OWN }.to_owned(),
                commands: commands.replace(names[0], name),
                expected: expected.to_owned(),
                is_repeated,
            });
        }
    }
    steps
}
