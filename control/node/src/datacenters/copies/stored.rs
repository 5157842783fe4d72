//! The files of copies, one for each: a checksum, then the copy in postcard. A file that cannot be
//! read is fetched again.

use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use callboard_common::private_files;
use callboard_proto::ServiceName;
use callboard_registry::service_copy::CopiedRow;
use serde::{Deserialize, Serialize};
use tracing::warn;
use twox_hash::XxHash3_64;

use super::copy::{Content, CopyState, ServiceCopy};
use super::update::Head;

/// The least time between two writes of a file.
const PAUSE: Duration = Duration::from_secs(2);
/// How often the times in the file of an unchanged copy are renewed.
const RENEWAL: Duration = Duration::from_mins(10);

#[derive(Serialize, Deserialize)]
struct CopyFile {
    datacenter: String,
    service: ServiceName,
    last_read: SystemTime,
    confirmed_at: SystemTime,
    head: Head,
    rows: Vec<CopiedRow>,
}

fn path(folder: &Path, copy: &ServiceCopy) -> PathBuf {
    folder.join(format!(
        "{}-{:016x}.copy",
        copy.datacenter,
        XxHash3_64::oneshot(copy.service.as_str().as_bytes())
    ))
}

/// Reads all copies.
pub(super) fn load(folder: &Path) -> Vec<ServiceCopy> {
    let files = std::fs::read_dir(folder)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let usable = |file: PathBuf| {
        read(&file)
            .inspect_err(|error| warn!(file = %file.display(), %error, "ignoring a copy"))
            .ok()
    };
    files
        .filter(|file| file.extension().is_some_and(|ending| ending == "copy"))
        .filter_map(usable)
        .collect()
}

fn read(file: &Path) -> io::Result<ServiceCopy> {
    // The file begins with a checksum of the rest.
    let bytes = std::fs::read(file)?;
    let whole = bytes
        .split_first_chunk()
        .filter(|(sum, rest)| **sum == XxHash3_64::oneshot(rest).to_be_bytes());
    let (_, bytes) = whole.ok_or_else(|| io::Error::other("the file is damaged"))?;
    let CopyFile {
        datacenter,
        service,
        last_read,
        confirmed_at,
        head,
        rows,
    } = postcard::from_bytes(bytes).map_err(io::Error::other)?;

    // The copy is not live until its datacenter has answered.
    let copy = ServiceCopy::new(&datacenter, &service);
    let content = Some(Content::new(
        head,
        rows.into_iter().map(|row| (row.key(), row)).collect(),
    ));
    copy.state.send_replace(CopyState {
        content,
        is_live: false,
        error: None,
        confirmed_at,
    });
    *copy.last_read.lock() = last_read;
    Ok(copy)
}

/// Keeps the file current. A name that never had an instance gets none.
pub(super) async fn keep_saved(copy: &Arc<ServiceCopy>, folder: &Path) {
    let mut changes = copy.subscribe();
    // `copy` keeps the channel open.
    let _ = changes.wait_for(|state| state.instances() > 0).await;
    loop {
        let saved = changes.borrow_and_update().clone();
        let own = copy.clone();
        let folder = folder.to_owned();
        let state = saved.clone();
        if let Ok(Err(error)) =
            tokio::task::spawn_blocking(move || write(&folder, &own, &state)).await
        {
            warn!(
                datacenter = copy.datacenter,
                service = %copy.service,
                %error,
                "could not save a copy"
            );
        }
        tokio::time::sleep(PAUSE).await;
        let differs = |state: &CopyState| {
            let [new, old] = [state, &saved]
                .map(|state| state.content.as_ref().map(|it| (&it.rows, it.head.rules)));
            new != old || state.is_live != saved.is_live
        };
        // An unchanged copy is saved again after the timeout.
        let _ = tokio::time::timeout(RENEWAL, changes.wait_for(differs)).await;
    }
}

fn write(folder: &Path, copy: &ServiceCopy, state: &CopyState) -> io::Result<()> {
    let Some(content) = &state.content else {
        return Ok(());
    };
    let stored = CopyFile {
        datacenter: copy.datacenter.clone(),
        service: copy.service.clone(),
        last_read: *copy.last_read.lock(),
        confirmed_at: state.confirmed_at,
        head: content.head,
        rows: content.rows.values().cloned().collect(),
    };
    let bytes = postcard::to_allocvec(&stored).map_err(io::Error::other)?;
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)?;
    private_files::replace(
        &path(folder, copy),
        &[&XxHash3_64::oneshot(&bytes).to_be_bytes(), &*bytes].concat(),
    )
}

pub(super) fn remove(folder: &Path, copy: &ServiceCopy) {
    if let Err(error) = std::fs::remove_file(path(folder, copy))
        && error.kind() != io::ErrorKind::NotFound
    {
        warn!(
            datacenter = copy.datacenter,
            service = %copy.service,
            %error,
            "could not remove a copy"
        );
    }
}
