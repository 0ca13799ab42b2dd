//! The reconcilers of [`engine`] and [`group`] resources, with the [`context`] and [`cache`] that they share.

mod api;
pub mod cache;
mod conditions;
pub mod context;
pub mod engine;
mod events;
pub mod group;
pub(crate) mod reconciler;
