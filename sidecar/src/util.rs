//! Small helpers that several layers share.

pub(crate) mod memtable;
pub(crate) mod observed_stream;
