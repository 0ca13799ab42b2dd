//! Creates a new, empty store.

use std::fs;
use std::path::Path;

use fjall::PersistMode;
use serde::{Deserialize, Serialize};

use super::error::Error;
use super::rewrite::CURRENT;
use super::schema::{self, Rows, row};
use super::write_counter::WriteCounter;
use crate::backend::raft::storage::genesis::Genesis;
use crate::backend::raft::types::MemberId;

/// The store's identity. It is written at creation and never changes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Meta {
    /// The member ID. It is tied to this disk and never reused by a replacement.
    pub(super) id: MemberId,
}

/// Creates an empty store, assigned to a group if `genesis` is given.
pub(super) fn empty_store(path: &Path, id: MemberId, genesis: Option<&Genesis>) -> Result<(), Error> {
    let io = Error::io("create");
    fs::create_dir_all(path).map_err(&io)?;
    let rows = Rows::open(&path.join(CURRENT))?;
    let mut batch = rows.batch(PersistMode::SyncAll);
    batch.put(row::META, &Meta { id })?;
    batch.put(row::WRITES, &0_u64)?;
    if let Some(genesis) = genesis {
        batch.put(row::GENESIS, genesis)?;
    }
    batch.commit()?;
    drop(rows);
    WriteCounter::create(&path.join("mark")).map_err(&io)?;
    schema::sync(path).map_err(&io)
}
