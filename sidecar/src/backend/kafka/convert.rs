//! Converts between Kafka records and offsets and their wire equivalents.

use decree_kafka::{Header, NewRecord};
use decree_wire::position::Position;
use decree_wire::record::Record;

use crate::log::Error;

// Oversized records are void. The Kafka client must use the same limits so that they are detected as such.
const _: () = assert!(decree_kafka::MAX_HEADERS == decree_wire::record::MAX_HEADERS);
const _: () = assert!(decree_kafka::MAX_VALUE == decree_wire::record::MAX_VALUE);

pub(super) fn to_kafka(record: Record) -> NewRecord {
    let headers = record.headers.into_iter().map(|(name, value)| Header { name, value }).collect();
    NewRecord { key: None, value: record.value, headers, timestamp: None }
}

/// Drops the record key, which has no meaning in the log.
pub(super) fn from_kafka(record: decree_kafka::Record) -> Record {
    let headers = record.headers.into_iter().map(|header| (header.name, header.value)).collect();
    Record { value: record.value, headers }
}

pub(super) fn position(offset: i64) -> Result<Position, Error> {
    u64::try_from(offset).map(Position).map_err(|_| Error::Invalid(format!("invalid offset {offset}")))
}

pub(super) fn offset(position: Position) -> Result<i64, Error> {
    i64::try_from(position.0).map_err(|_| Error::Invalid(format!("invalid offset {position}")))
}
