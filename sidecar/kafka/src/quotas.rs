//! Reads and changes producer quotas with `DescribeClientQuotas` and `AlterClientQuotas`.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

use crate::connection::Connection;
use crate::error::{Attempt, Result};
use crate::protocol::decoder::Decoder;
use crate::protocol::failure::Failure;
use crate::protocol::session;

const CLIENT_ID: &str = "client-id";
const PRODUCER_BYTE_RATE: &str = "producer_byte_rate";
/// The match type that selects every entity of a type.
const MATCH_ANY: i8 = 2;

/// Manages the `producer_byte_rate` quota of client IDs. Other quota keys and user quotas are not affected.
///
/// Each call opens its own connection and tries the bootstrap servers in order. If the brokers reject the
/// request or do not support it, the error is [`Invalid`](crate::Error::Invalid).
#[derive(Debug, Clone)]
pub struct ProducerQuotas {
    connection: Connection,
    timeout: Duration,
}

impl ProducerQuotas {
    /// Creates the client without connecting. `timeout` applies to each bootstrap server that a call tries.
    pub fn new(connection: Connection, timeout: Duration) -> Self {
        Self { connection, timeout }
    }

    /// Returns the quota, in bytes per second, of each client ID that starts with `prefix` and has one.
    ///
    /// Requires `DESCRIBE_CONFIGS` on the cluster.
    pub async fn describe(&self, prefix: &str) -> Result<BTreeMap<String, f64>> {
        let clients = ComponentData::default()
            .with_entity_type(CLIENT_ID.into())
            .with_match_type(MATCH_ANY)
            .with_match(None);
        // A strict filter excludes entities that also name a user.
        let request = DescribeClientQuotasRequest::default().with_components(vec![clients]).with_strict(true);
        let attempt = self.attempt("describe client quotas", "DESCRIBE_CONFIGS");
        let parse = |response| parse_describe(response, prefix);
        session::request(&self.connection, attempt, &request, parse).await
    }

    /// Sets each client ID's quota in bytes per second, or removes it if the value is `None`.
    ///
    /// Requires `ALTER_CONFIGS` on the cluster. After an error, some changes may have been applied. Brokers
    /// learn of a change asynchronously, so [`describe`](Self::describe) can briefly return the old value.
    pub async fn alter(&self, changes: &BTreeMap<String, Option<u64>>) -> Result<()> {
        if changes.is_empty() {
            return Ok(());
        }
        let entries = changes.iter().map(|(client_id, rate)| {
            let entity = EntityData::default()
                .with_entity_type(CLIENT_ID.into())
                .with_entity_name(Some(client_id.clone().into()));
            let operation = OpData::default()
                .with_key(PRODUCER_BYTE_RATE.into())
                .with_value(rate.unwrap_or_default() as f64)
                .with_remove(rate.is_none());
            EntryData::default().with_entity(vec![entity]).with_ops(vec![operation])
        });
        let request = AlterClientQuotasRequest::default().with_entries(entries.collect());
        let attempt = self.attempt("alter client quotas", "ALTER_CONFIGS");
        let parse = |response| parse_alter(response, changes.len());
        session::request(&self.connection, attempt, &request, parse).await
    }

    fn attempt(&self, action: &str, operation: &str) -> Attempt {
        Attempt {
            action: action.into(),
            brokers: self.connection.brokers(),
            topic: String::new(),
            timeout: self.timeout,
            needs: format!("{operation} on the cluster"),
        }
    }
}

fn parse_describe(mut response: Decoder, prefix: &str) -> Result<BTreeMap<String, f64>, Failure> {
    let _throttle_time = response.i32()?;
    response.status()?;
    let mut quotas = BTreeMap::new();
    for _ in 0..response.length()? {
        let client_id = parse_entity(&mut response)?.filter(|id| id.starts_with(prefix));
        let mut rate = None;
        for _ in 0..response.length()? {
            let key = response.string()?;
            let value = response.f64()?;
            if key.as_deref() == Some(PRODUCER_BYTE_RATE) {
                rate = Some(value);
            }
        }
        quotas.extend(client_id.zip(rate));
    }
    Ok(quotas)
}

fn parse_alter(mut response: Decoder, expected: usize) -> Result<(), Failure> {
    let _throttle_time = response.i32()?;
    let entries = response.length()?;
    for _ in 0..entries {
        response.status()?;
        parse_entity(&mut response)?;
    }
    if entries == expected { Ok(()) } else { Err(Failure::malformed("wrong number of results")) }
}

/// Reads an entity, and returns its client ID if it consists of nothing else.
fn parse_entity(response: &mut Decoder) -> Result<Option<String>, Failure> {
    let components = response.length()?;
    let mut client_id = None;
    for _ in 0..components {
        let kind = response.string()?;
        let name = response.string()?;
        client_id = if components == 1 && kind.as_deref() == Some(CLIENT_ID) { name } else { None };
    }
    Ok(client_id)
}
