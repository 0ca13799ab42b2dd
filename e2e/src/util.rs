//! Helpers that know nothing about clusters or Decree.

pub(crate) mod command;
pub(crate) mod log_file;
pub mod random;
pub mod threads;
pub mod usage;
pub mod wait;
