//! FFI wrappers for librdkafka and libc functions that no crate exposes. This is Decree's only `unsafe` code.
#![allow(unsafe_code)]

mod malloc;
mod mapping;

pub(crate) use malloc::{disable_fastbins, map_large_blocks, trim, use_single_arena};
pub use mapping::{MappedFile, Mapping};

#[cfg(feature = "client")]
mod admin_request;
#[cfg(feature = "client")]
mod cluster;
#[cfg(feature = "client")]
mod config;
#[cfg(feature = "client")]
mod error;
#[cfg(feature = "client")]
mod events;
#[cfg(feature = "client")]
mod groups;
#[cfg(feature = "client")]
mod oauth;
#[cfg(feature = "client")]
mod topics;

#[cfg(feature = "client")]
pub(crate) use self::{
    cluster::{add_brokers, brokers},
    config::{set_topic_config, topic_config},
    error::NativeError,
    events::{Event, EventQueue, message_status, poll_main, watermarks},
    groups::{committed, groups},
    oauth::{set_token, set_token_failure},
    topics::{create_topic, describe_topic, is_taken, topic_rights},
};
