//! Handlers that go on after their responses: their recorded calls, the reads that wait for them, and their workers.

mod calls;
mod failures;
mod own_reads;
mod project;
mod reads;
mod workers;
