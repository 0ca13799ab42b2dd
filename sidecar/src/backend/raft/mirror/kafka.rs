//! Kafka implementations of the proposals and decisions topics.

use std::time::Duration;

use decree_kafka::{Admin, Connection};

use super::Error;

pub mod decisions;
pub mod epochs;
pub mod proposals;
mod read_back;
mod record;
pub mod restore;
mod resume;

/// Timeout for requests to the brokers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A Kafka topic and its connection settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// How to connect to the brokers.
    pub connection: Connection,
    /// The topic name.
    pub name: String,
    /// The expected topic ID. `None` accepts any.
    pub id: Option<String>,
}

impl Topic {
    /// Checks that the brokers accept the connection's credentials and show it the topic.
    pub(crate) async fn check_access(&self) -> Result<(), Error> {
        let admin = Admin::open(&self.connection, REQUEST_TIMEOUT).map_err(from_kafka_error)?;
        self.verified_id(&admin).await.map(drop)
    }

    /// Fetches the topic ID and checks it against the expected one.
    async fn verified_id(&self, admin: &Admin) -> Result<String, Error> {
        let Self { connection, name, id } = self;
        let found = admin.topic(name).await.map_err(from_kafka_error)?;
        let found = found.ok_or_else(|| {
            Error::Missing(format!("topic {name} was not found on {}", connection.brokers()))
        })?;
        match id {
            Some(id) if *id != found.id => Err(Error::Missing(format!(
                "topic {name} was deleted and recreated: its ID is {}, expected {id}",
                found.id
            ))),
            _ => Ok(found.id),
        }
    }
}

fn from_kafka_error(error: decree_kafka::Error) -> Error {
    match error {
        decree_kafka::Error::Fenced { .. } => Error::Fenced(error.to_string()),
        decree_kafka::Error::TopicMissing { .. } | decree_kafka::Error::TopicReplaced { .. } => {
            Error::Missing(error.to_string())
        }
        _ => Error::Away(error.to_string()),
    }
}
