//! Acknowledged writes are durable. `kills` ends the node with SIGKILL under concurrent writers and
//! checks the data; `disk` does the same with a full disk. Both compare the data with a ledger of
//! all writes and responses. `damage` also cuts and changes the files of the log, and `burst` kills
//! the node among many new services. `history` has servers whose logs or registries differ.

mod burst;
mod damage;
mod disk;
mod history;
mod kills;
mod ledger;
mod power_failure;
