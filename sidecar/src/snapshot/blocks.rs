//! Stores a volume's files as blocks, so that a snapshot costs what has changed.
//!
//! A snapshot has one index, which lists every entry and block, and references the packs that hold those blocks. It
//! reuses a block of its base that has the same path, number and hash. Indexes, packs and directories are all in the order
//! of the paths, so they are compared as streams, and memory does not grow with the state.
//!
//! ```text
//!   snapshots   1 ◀─── 3 ◀─── 5      two chains that share no pack, so a damaged one leaves a fallback
//!                  2 ◀─── 4
//! ```

pub(super) mod base;
pub(crate) mod index;
pub(crate) mod pack;
pub(crate) mod restore;
#[cfg(test)]
mod tests;
