//! Opens the log of a directory: creates or migrates it, and decides what to do about damage.
//!
//! | Damage | Consequence |
//! | --- | --- |
//! | before the newest checkpoint | the log begins after the checkpoint; nothing is lost |
//! | later, with other voters | the log ends before the damage, and a leader sends the rest again |
//! | later, on the only voter | the start is refused, until the operator accepts the loss |

use std::io;
use std::sync::Arc;

use openraft::LogIdOptionExt as _;
use tracing::{error, warn};

use super::files::Files;
use super::manifest::{Manifest, Repair};
use super::record::Position;
use super::scan::{Rest, Scan};
use super::stored::{self, Occupant};
use crate::error::Error;
use crate::file_names::{DAMAGED, MANIFESTS, is_log_file, segment_name, segment_number};
use crate::folder::{Cursor, Folder, find};
use crate::types::{LogId, Meta};

/// Whether entries may be removed that no other node can send again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    Refused,
    Accepted,
}

/// A log that has been read, but cannot be written yet.
pub(crate) struct ScannedLog {
    folder: Arc<dyn Folder>,
    manifest: Manifest,
    scan: Scan,
    segment_bytes: u64,
}

impl ScannedLog {
    /// Reads and scans the log of a data directory, after converting one of format 1. If there is
    /// no log yet, creates an empty one for a node with the identity `fresh_id`. Blocks.
    pub(crate) fn read(
        folder: Arc<dyn Folder>,
        fresh_id: u64,
        segment_bytes: u64,
    ) -> io::Result<Self> {
        // A log of format 1 is one database file. Under that file's name is either such a
        // database, or a note that the log has moved into segments, or nothing.
        let occupant = stored::occupant(&*folder)?;
        if occupant == Occupant::Database {
            stored::migrate(&folder, segment_bytes)?;
        }

        let manifest = match Manifest::read(&*folder)? {
            Some(manifest) => manifest,
            // Only a directory without any trace of a log gets a new identity and an empty vote.
            None if occupant == Occupant::None && !has_records(&*folder)? => {
                Files::create(Arc::clone(&folder), Manifest::new(fresh_id), segment_bytes)?.manifest
            }
            None => {
                let reason = format!(
                    "both {} are damaged or missing; empty the data directory, then let this \
                     server join its cluster again or restore a snapshot",
                    MANIFESTS.join(" and ")
                );
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }
        };
        manifest.mend_copies(&*folder)?;

        // A new log gets the note last, so this also completes an interrupted creation.
        if occupant == Occupant::None {
            stored::leave_note(&*folder)?;
        }
        let scan = Scan::read(&*folder, &manifest)?;
        Ok(Self {
            folder,
            manifest,
            scan,
            segment_bytes,
        })
    }

    pub(crate) fn node_id(&self) -> u64 {
        self.manifest.node_id
    }

    pub(crate) fn purged(&self) -> Option<LogId> {
        self.manifest.purged
    }

    pub(crate) fn is_damaged(&self) -> bool {
        matches!(self.scan.rest, Rest::Damaged { .. })
    }

    /// Makes the scanned log writable, after dealing with any damage or interrupted write in it.
    /// Blocks.
    ///
    /// `checkpoint` describes the newest intact checkpoint. `loss` says whether damaged entries may
    /// be given up when no other voter can send them again; if not, such damage is an error.
    pub(crate) fn open(mut self, checkpoint: &Meta, loss: Loss) -> Result<Files, Error> {
        let folder = self.folder.path().to_owned();
        let unusable = |source| Error::DataDir {
            path: folder.clone(),
            source,
        };

        let path = folder.join(segment_name(self.scan.end.segment));
        let offset = self.scan.end.offset;
        if self.is_damaged() && self.skip_damage(checkpoint.last_log_id).map_err(unusable)? {
            warn!(
                path = %path.display(),
                offset,
                "the log is damaged in a part that a checkpoint replaces; check the disk"
            );
        }

        // Skipping has moved the end of the intact records, and more damage may follow there.
        let path = folder.join(segment_name(self.scan.end.segment));
        let offset = self.scan.end.offset;
        // The last entry that is still known, for the messages below.
        let intact = self
            .scan
            .last
            .index()
            .max(checkpoint.last_log_id.index())
            .unwrap_or(0);

        match self.scan.rest {
            Rest::Nothing => {}

            // An interrupted write was never acknowledged, so nothing is lost.
            Rest::Interrupted => {
                warn!(
                    path = %path.display(),
                    offset,
                    "the log ends with an interrupted write; discarding it"
                );
            }

            // The lost entries may have been acknowledged, so this node does not vote until a
            // leader has sent them again.
            Rest::Damaged { .. } if self.has_peers(checkpoint) => {
                error!(
                    path = %path.display(),
                    offset,
                    intact,
                    "the log is damaged; fetching the rest from the leader"
                );
                self.remove_damage(Repair::Truncating).map_err(unusable)?;
            }

            // No other node has the lost entries, and an operator has chosen to give them up.
            Rest::Damaged { .. } if loss == Loss::Accepted => {
                warn!(
                    path = %path.display(),
                    offset,
                    intact,
                    "the log is damaged; discarding the rest"
                );
                self.remove_damage(Repair::None).map_err(unusable)?;
            }
            Rest::Damaged { .. } => {
                return Err(Error::LogDamaged {
                    path,
                    offset,
                    intact,
                });
            }
        }

        self.resume().map_err(unusable)
    }

    /// Whether other voters exist, which can send lost entries again.
    fn has_peers(&self, checkpoint: &Meta) -> bool {
        let in_checkpoint = || {
            checkpoint
                .last_membership
                .voter_ids()
                .any(|id| id != self.manifest.node_id)
        };
        self.manifest.repair != Repair::None
            || self.manifest.has_peers.unwrap_or_else(in_checkpoint)
    }

    /// Skips damage that the checkpoint covers, if intact records continue the checkpoint. Returns
    /// whether it skipped any.
    fn skip_damage(&mut self, checkpoint: Option<LogId>) -> io::Result<bool> {
        let mut manifest = self.manifest.clone();
        let mut rest = self.scan.rest;
        let mut skipped = false;
        manifest.purged = checkpoint;

        // Scan again from behind each damaged place. A scan is usable if it leaves no gap after the
        // checkpoint, and the last usable one skips the most damage.
        while let (
            Rest::Damaged {
                resume: Some(resume),
            },
            Some(_),
        ) = (rest, checkpoint)
        {
            manifest.start_at(resume);
            let scan = Scan::read(&*self.folder, &manifest)?;
            rest = scan.rest;
            let continues_checkpoint = scan
                .index
                .first()
                .is_some_and(|(first, _)| first <= checkpoint.next_index());
            if continues_checkpoint {
                self.manifest = manifest.clone();
                self.scan = scan;
                skipped = true;
            }
        }

        if skipped {
            self.manifest.write(&*self.folder)?;
        }
        Ok(skipped)
    }

    /// Truncates the log before the damage, and keeps the files from there on under other names.
    fn remove_damage(&mut self, repair: Repair) -> io::Result<()> {
        let folder = &*self.folder;
        let Position { segment, .. } = self.scan.end;

        // Only the files of the latest damage are kept.
        for name in folder
            .list()?
            .iter()
            .filter(|name| is_log_file(name) && name.ends_with(DAMAGED))
        {
            folder.remove(name)?;
        }

        // The damaged segment is copied, not renamed: its intact beginning stays part of the log.
        let name = segment_name(segment);
        if let Some(file) = find(folder, &name)? {
            let mut copy = Cursor {
                file: folder.create(&format!("{name}{DAMAGED}"))?,
                offset: 0,
            };
            io::copy(&mut Cursor { file, offset: 0 }, &mut copy)?;
        }

        // One write of the manifest shortens the log and records the repair, so that no crash
        // leaves a shorter log that seems complete. The later segments are renamed afterwards.
        let later = segment + 1..=self.manifest.active();
        self.manifest
            .sealed
            .truncate((segment - self.manifest.start.segment) as usize);
        self.manifest.repair = repair;
        self.manifest.write(folder)?;

        for name in folder
            .list()?
            .iter()
            .filter(|name| segment_number(name).is_some_and(|n| later.contains(&n)))
        {
            folder.rename(name, &format!("{name}{DAMAGED}"))?;
        }
        Ok(())
    }

    fn resume(self) -> io::Result<Files> {
        let keep = self.scan.committed.max(self.manifest.purged);
        let mut files = Files::resume(self.folder, self.manifest, self.scan, self.segment_bytes)?;
        if files.manifest.repair == Repair::Truncating {
            // Entries that were not committed may have been replaced in the lost part, and
            // contradict the checkpoint.
            files.truncate_after(keep)?;
            files.last_at_open = keep;
            files.update(|manifest| manifest.repair = Repair::Fetching)?;
        }
        Ok(files)
    }
}

fn has_records(folder: &dyn Folder) -> io::Result<bool> {
    for name in folder
        .list()?
        .iter()
        .filter(|name| segment_number(name).is_some())
    {
        if folder.open(name)?.size()? > 0 {
            return Ok(true);
        }
    }
    Ok(false)
}
