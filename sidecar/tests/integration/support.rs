//! Fixtures that several test modules share.

pub(crate) mod agent;
pub(crate) mod application;
pub(crate) mod authority;
pub(crate) mod batching;
pub(crate) mod buckets;
pub(crate) mod client;
pub(crate) mod cloud;
pub(crate) mod corpus;
pub(crate) mod cpu;
pub(crate) mod damage;
pub(crate) mod exports;
pub(crate) mod insecure_client;
pub(crate) mod issuer;
pub(crate) mod kafka;
pub(crate) mod member;
pub(crate) mod model;
pub(crate) mod old_log;
pub(crate) mod operator;
pub(crate) mod ports;
pub(crate) mod process;
pub(crate) mod pulsar;
pub(crate) mod redis;
pub(crate) mod replica;
pub(crate) mod s3;
pub(crate) mod settings;
pub(crate) mod web;
