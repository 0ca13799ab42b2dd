//! Shared helpers for arguments, input files, the terminal and signals.

pub(crate) mod input;
pub(crate) mod method;
pub(crate) mod object_name;
pub(crate) mod output;
pub(crate) mod progress;
pub(crate) mod requests;
pub(crate) mod signals;
pub(crate) mod time;
