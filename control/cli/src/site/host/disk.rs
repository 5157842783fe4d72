//! The files of the services on this host.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use callboard_common::site_file::names::{UNIT_PREFIX, is_service, unit_name};
use callboard_proto::encoding;

use crate::error::Failure;
use crate::init::failed;
use crate::output::print_note;

pub(super) const PRIVATE: u32 = 0o600;
pub(super) const PUBLIC: u32 = 0o644;
/// The users that services may have, one a line.
pub(super) const USERS: &str = "/etc/callboard/users";

const UNITS: &str = "/etc/systemd/system";
/// The tokens, and the secrets that the operator puts there.
const SECRETS: &str = "/etc/callboard/services";
/// What follows from the description.
const GENERATED: &str = "/etc/callboard/site";
const LOCK: &str = "/run/callboard-site.lock";

/// The paths of the files of a service.
pub(super) struct Paths {
    pub(super) unit: PathBuf,
    pub(super) token: PathBuf,
    /// The operator's variables, which are never written or deleted here.
    pub(super) secrets: PathBuf,
    /// All variables, for systemd.
    pub(super) variables: PathBuf,
    pub(super) settings: PathBuf,
    /// The digest of the files with which it was last started.
    pub(super) started: PathBuf,
}

impl Paths {
    pub(super) fn of(service: &str) -> Paths {
        Paths {
            unit: format!("{UNITS}/{}.service", unit_name(service)).into(),
            token: format!("{SECRETS}/{service}.token").into(),
            secrets: format!("{SECRETS}/{service}.env").into(),
            variables: format!("{GENERATED}/{service}.env").into(),
            settings: format!("{GENERATED}/{service}.json").into(),
            started: format!("{GENERATED}/{service}.started").into(),
        }
    }
}

/// Waits for another run on this host, such as that of a timer. The lock ends with the file.
pub(super) fn lock() -> Result<File, Failure> {
    let locking = |error| failed("locking", Path::new(LOCK), &error);
    let file = File::create(LOCK).map_err(locking)?;
    // A reader could hold the lock, too.
    file.set_permissions(Permissions::from_mode(PRIVATE))
        .map_err(locking)?;
    if file.try_lock().is_err() {
        print_note("Waiting for another `site sync` on this host");
        file.lock().map_err(locking)?;
    }
    Ok(file)
}

pub(super) fn create_directories() -> Result<(), Failure> {
    for (path, mode) in [(SECRETS, 0o700), (GENERATED, 0o755)] {
        fs::create_dir_all(path)
            .and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode)))
            .map_err(|error| failed("creating", Path::new(path), &error))?;
    }
    Ok(())
}

/// The names of the services that have a unit.
pub(super) fn installed() -> Result<BTreeSet<String>, Failure> {
    let entries = fs::read_dir(UNITS).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = entries.map_err(|error| failed("reading", Path::new(UNITS), &error))?;

    let service_of = |name: &str| {
        let service = name.strip_prefix(UNIT_PREFIX)?.strip_suffix(".service")?;
        is_service(service).then(|| service.to_owned())
    };
    let names = entries.iter().map(fs::DirEntry::file_name);
    Ok(names.filter_map(|it| service_of(it.to_str()?)).collect())
}

/// The text of a file; `None` if there is no such file.
pub(super) fn read(path: &Path) -> Result<Option<String>, Failure> {
    match fs::read(path).and_then(encoding::decode) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed("reading", path, &error)),
    }
}

/// Replaces a file in one step, unless it has this text. Returns whether it has changed.
pub(super) fn write(path: &Path, text: &str, mode: u32) -> Result<bool, Failure> {
    if read(path)?.as_deref() == Some(text) {
        return Ok(false);
    }
    let replace = || {
        let mut draft = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path))?;
        draft.write_all(text.as_bytes())?;
        let file = draft.as_file();
        file.set_permissions(Permissions::from_mode(mode))?;
        file.sync_all()?;
        draft.persist(path)?;
        Ok(true)
    };
    replace().map_err(|error: io::Error| failed("writing", path, &error))
}

/// The secret of the token of a service; empty if it has none.
pub(super) fn token(service: &str) -> Result<String, Failure> {
    let text = read(&Paths::of(service).token)?;
    Ok(text.unwrap_or_default().trim().to_owned())
}

pub(super) fn write_token(service: &str, secret: &str) -> Result<(), Failure> {
    write(&Paths::of(service).token, &format!("{secret}\n"), PRIVATE).map(drop)
}

/// Deletes what was written for a service. Its data and the operator's secrets stay.
pub(super) fn remove(service: &str) -> Result<(), Failure> {
    let of = Paths::of(service);
    // The unit goes last, so that a run that is cut short finds the service again.
    for path in [of.token, of.variables, of.settings, of.started, of.unit] {
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(failed("deleting", &path, &error));
            }
            _ => {}
        }
    }
    Ok(())
}
