//! A minimal Kafka protocol client for the requests that librdkafka does not implement.

pub(crate) mod channel;
pub(crate) mod decoder;
pub(crate) mod failure;
pub(crate) mod request;
pub(crate) mod sasl;
pub(crate) mod session;
