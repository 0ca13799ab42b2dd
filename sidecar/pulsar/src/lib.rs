//! A totally ordered log on a non-partitioned Pulsar topic.
//!
//! Pulsar has no offsets. A position is therefore the number of earlier messages in the topic, which every reader
//! counts for itself. An index topic maps some positions to message IDs, so that counting need not start at zero.
//! The first message identifies the log: the ID changes if the topic is recreated or truncated.
//!
//! Message IDs cannot serve as positions. They have gaps, which would empty the deduplication window at each ledger
//! rollover. A writer therefore reads its own messages back to learn their positions.

mod connection;

#[cfg(feature = "client")]
mod admin;
#[cfg(feature = "client")]
mod client;
#[cfg(feature = "client")]
mod error;
#[cfg(feature = "client")]
mod index;
#[cfg(feature = "client")]
mod message;
#[cfg(feature = "client")]
mod probe;
#[cfg(feature = "client")]
mod producer;
#[cfg(feature = "client")]
mod reader;
#[cfg(feature = "client")]
mod subscription;
#[cfg(feature = "client")]
mod tail;
#[cfg(feature = "client")]
mod topic;

pub use connection::{Connection, Token};

#[cfg(feature = "client")]
pub use {
    admin::{Admin, Retention},
    error::Error,
    index::{Index, index_topic},
    message::{LogMessage, MessageId},
    producer::Producer,
    reader::LogReader,
    subscription::Subscription,
    tail::Tail,
    topic::LogTopic,
};

/// Log filter directive for the `pulsar` crate, which logs a warning for every subscription and an error for each
/// failure that it also returns.
pub const LOG_DIRECTIVE: &str = "pulsar=off";
