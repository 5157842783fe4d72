//! Keeps the fixed names of upstreams in the hosts file that a unit has mounted at `/etc/hosts`.
//!
//! A name that resolved to another address would lead the application past its sidecar, or to that
//! of another service. So each change is checked with the system's resolver, and the mount is
//! watched. Called by `server`.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::net::{IpAddr, ToSocketAddrs as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use crate::config::Config;
use crate::error::{Error, HostsFileError};

const SYSTEM_FILE: &str = "/etc/hosts";
const MOUNT_CHECK_EVERY: Duration = Duration::from_secs(1);

type Names<'a> = BTreeMap<&'a str, IpAddr>;

/// Replaces this sidecar's lines in its hosts file, if it has one.
///
/// # Errors
/// When the application would not find its upstreams by their names. The file is as before then.
pub(crate) fn publish(config: &Config) -> Result<(), Error> {
    let Some(path) = &config.hosts_file else {
        return Ok(());
    };
    let names = config.fixed_names();
    let names: Names<'_> = names.map(|(name, at)| (name, at.ip())).collect();

    // A mark with the service keeps a second sidecar with the same file from taking a name over.
    let mark = format!("# callboard-sidecar {}", config.name().unwrap_or("-"));
    update(path, &names, &mark).map_err(|source| Error::HostsFile {
        path: path.clone(),
        source,
    })
}

/// Resolves when the hosts file has ceased to be `/etc/hosts`. The kernel removes the mount when a
/// program outside the unit replaces that file, as `sed -i` does. Only a restart brings it back.
pub(crate) async fn lost(config: &Config) -> Error {
    let is_needed = config.fixed_names().next().is_some();
    let Some(path) = config.hosts_file.as_ref().filter(|_| is_needed) else {
        return std::future::pending().await;
    };

    // A file that cannot be examined at this moment says nothing about the mount.
    while is_mounted(path).unwrap_or(true) {
        tokio::time::sleep(MOUNT_CHECK_EVERY).await;
    }
    Error::HostsFile {
        path: path.clone(),
        source: HostsFileError::NotMounted,
    }
}

fn update(path: &Path, names: &Names<'_>, mark: &str) -> Result<(), HostsFileError> {
    if !names.is_empty() && !is_mounted(path)? {
        return Err(HostsFileError::NotMounted);
    }

    let old = fs::read_to_string(path)?;
    let new = with_names(&old, names, mark)?;
    if new != old {
        overwrite(path, &new)?;
    }

    let resolved = names
        .iter()
        .try_for_each(|(name, ip)| check_resolves(name, *ip));
    if resolved.is_err() {
        overwrite(path, &old)?;
    }
    resolved
}

fn is_mounted(path: &Path) -> io::Result<bool> {
    let own = fs::metadata(path)?;
    let system = fs::metadata(SYSTEM_FILE)?;
    Ok((own.dev(), own.ino()) == (system.dev(), system.ino()))
}

/// Returns the text of a hosts file, with `names` in place of the lines that end with `mark`.
fn with_names(old: &str, names: &Names<'_>, mark: &str) -> Result<String, HostsFileError> {
    let mut lines = Vec::new();
    for line in old.lines().filter(|line| !line.ends_with(mark)) {
        let entry = line.split('#').next().unwrap_or_default();
        let mut hosts = entry.split_whitespace().skip(1);
        if let Some(name) = hosts.find(|it| names.contains_key(&*it.to_ascii_lowercase())) {
            return Err(HostsFileError::Taken {
                name: name.to_owned(),
                line: line.to_owned(),
            });
        }
        lines.push(format!("{line}\n"));
    }

    lines.extend(
        names
            .iter()
            .map(|(name, ip)| format!("{ip} {name} {mark}\n")),
    );
    Ok(lines.concat())
}

/// Writes into the file itself, because a mount does not follow a rename. It is truncated last, so
/// that a concurrent lookup never finds it empty.
fn overwrite(path: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).open(path)?;
    file.write_all(text.as_bytes())?;
    file.set_len(text.len() as u64)
}

/// Fails where lookups go to a daemon outside the unit first, such as nscd or systemd-resolved.
fn check_resolves(name: &str, own: IpAddr) -> Result<(), HostsFileError> {
    // A failed lookup is reported as one without an address.
    let found = (name, 0).to_socket_addrs().into_iter().flatten();
    let found: Vec<IpAddr> = found.map(|address| address.ip()).collect();

    if found.is_empty() || found.iter().any(|ip| *ip != own) {
        return Err(HostsFileError::Bypassed {
            name: name.to_owned(),
            found,
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARK: &str = "# callboard-sidecar web";

    fn names() -> Names<'static> {
        BTreeMap::from([("db", IpAddr::from([127, 1, 2, 3]))])
    }

    #[test]
    fn only_the_own_lines_are_replaced() {
        let old = "127.9.9.9 db # callboard-sidecar web\n# db\n127.0.0.1 localhost # no db";
        assert_eq!(
            with_names(old, &names(), MARK).unwrap(),
            "# db\n127.0.0.1 localhost # no db\n127.1.2.3 db # callboard-sidecar web\n"
        );
    }

    #[test]
    fn a_name_of_another_line_is_not_taken_over() {
        for old in [
            "10.0.0.5\tdb.example DB",
            "127.9.9.9 db # callboard-sidecar web2",
        ] {
            let refused = with_names(old, &names(), MARK);
            assert!(
                matches!(refused, Err(HostsFileError::Taken { .. })),
                "{old}"
            );
        }
    }
}
