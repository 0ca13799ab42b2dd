//! The templates: one module for each view, and the parts that they share. No I/O.

pub(super) mod command;
pub(super) mod commands;
pub(super) mod divergence;
pub(super) mod engine;
pub(super) mod engines;
pub(super) mod events;
mod health;
mod labels;
pub(super) mod layout;
mod log_picture;
mod message;
mod plot;
