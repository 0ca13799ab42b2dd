//! Small helpers that several layers share.

pub(crate) mod https;
pub(crate) mod memtable;
pub(crate) mod observed_stream;
