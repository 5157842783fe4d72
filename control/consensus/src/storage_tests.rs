//! Runs the test suite of the consensus engine against both stores: on disk and in memory.

use std::sync::Arc;

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;

use crate::checkpoint::CheckpointStore;
use crate::folder::SystemFolder;
use crate::log::cache::Limit;
use crate::log::{LogStore, Loss, ScannedLog};
use crate::machine::Nothing;
use crate::state::{Applied, State};
use crate::types::{Meta, Types};

fn state(checkpoints: CheckpointStore) -> State {
    State::new(
        Box::new(Nothing),
        Meta::default(),
        Arc::new(checkpoints),
        Arc::new(Applied::default()),
    )
}

struct OnDisk(Limit);

impl StoreBuilder<Types, LogStore, State, TempDir> for OnDisk {
    async fn build(&self) -> Result<(TempDir, LogStore, State), StorageError<Types>> {
        let dir = tempfile::tempdir().unwrap();
        let folder = Arc::new(SystemFolder(dir.path().to_owned()));
        let (checkpoints, meta) =
            CheckpointStore::open(folder.clone(), None, &mut Nothing).unwrap();
        let files = ScannedLog::read(folder, 1, 128)
            .unwrap()
            .open(&meta, Loss::Refused)
            .unwrap();
        Ok((
            dir,
            LogStore::on_disk(files, self.0).unwrap(),
            state(checkpoints),
        ))
    }
}

struct InMemory;

impl StoreBuilder<Types, LogStore, State, ()> for InMemory {
    async fn build(&self) -> Result<((), LogStore, State), StorageError<Types>> {
        Ok((
            (),
            LogStore::in_memory(),
            state(CheckpointStore::in_memory()),
        ))
    }
}

#[tokio::test]
async fn the_store_on_disk_passes_the_engines_suite() {
    Suite::test_all(OnDisk(Limit {
        entries: 1024,
        bytes: 1 << 20,
    }))
    .await
    .unwrap();
}

#[tokio::test]
async fn the_store_on_disk_passes_the_engines_suite_without_a_tail() {
    // Everything durable is read back from disk.
    Suite::test_all(OnDisk(Limit {
        entries: 0,
        bytes: 0,
    }))
    .await
    .unwrap();
}

#[tokio::test]
async fn the_store_in_memory_passes_the_engines_suite() {
    Suite::test_all(InMemory).await.unwrap();
}
