//! FFI wrappers for librdkafka and libc functions that no crate exposes. This is Decree's only `unsafe` code.
#![allow(unsafe_code)]

mod call;
mod cluster;
mod config;
mod consume;
mod groups;
mod memory;
mod refusal;
mod topics;

pub(crate) use cluster::brokers;
pub(crate) use config::{set_topic_config, topic_config};
pub(crate) use consume::{Event, EventQueue, message_status, poll_main, watermarks};
pub(crate) use groups::{committed, groups};
pub(crate) use memory::{keep_no_fragments, keep_one_heap, trim};
pub(crate) use refusal::Refusal;
pub(crate) use topics::{create_topic, describe_topic, is_taken, topic_rights};
