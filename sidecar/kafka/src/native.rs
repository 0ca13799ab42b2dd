//! FFI wrappers for librdkafka and libc functions that no crate exposes. This is Decree's only `unsafe` code.
#![allow(unsafe_code)]

mod admin_request;
mod cluster;
mod config;
mod error;
mod events;
mod groups;
mod malloc;
mod topics;

pub(crate) use cluster::brokers;
pub(crate) use config::{set_topic_config, topic_config};
pub(crate) use error::NativeError;
pub(crate) use events::{Event, EventQueue, message_status, poll_main, watermarks};
pub(crate) use groups::{committed, groups};
pub(crate) use malloc::{disable_fastbins, trim, use_single_arena};
pub(crate) use topics::{create_topic, describe_topic, is_taken, topic_rights};
