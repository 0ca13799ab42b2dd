//! The reconcilers of [`engine`] and [`group`] resources, with the [`context`] and [`cache`] that they share.

pub mod cache;
pub mod context;
pub mod engine;
pub mod group;
