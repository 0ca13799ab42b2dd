//! The guides for restoring, migrating and adopting work as written, and lose nothing that was acknowledged.

mod adoption;
mod cutover;
mod open_call;
mod point_in_time;
mod proposals;
mod refusals;
mod volumes;
