//! The checks that the fuzz targets run, and the valid inputs that seed them.
//!
//! No input may cause a panic or an allocation beyond the memory limit. Where a format has an encoder, a decoded
//! value must survive a round trip. The binaries in `src/bin/` only connect a [`Target`] to libFuzzer.

pub mod export;
pub mod kafka_record;
pub mod peer_frame;
mod round_trip;
mod samples;
pub mod snapshot;
pub mod snapshot_import;
pub mod store_row;
mod target;

pub use target::Target;
