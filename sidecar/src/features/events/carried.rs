//! The records in which a resync's snapshot carries the events that have not left yet.
//!
//! Each is a [`Queue`] byte and an item in postcard, so the items' fields are a format.

use decree_wire::position::Position;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::snapshot::error::Error;
use crate::snapshot::part::{PartReader, PartWriter};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Queue {
    Kafka = 1,
    Subscriptions = 2,
}

pub(crate) fn write<T: Serialize>(queue: Queue, items: &[T], out: &mut PartWriter) -> Result<(), Error> {
    for item in items {
        out.record(&[&[queue as u8], &postcard::to_stdvec(item).map_err(Error::failed)?])?;
    }
    Ok(())
}

/// One queue's items from a snapshot that is being restored.
#[derive(Debug)]
pub(crate) struct Carried<T> {
    position: Position,
    items: Vec<T>,
}

impl<T: DeserializeOwned> Carried<T> {
    pub(crate) fn read(queue: Queue, position: Position, mut part: PartReader) -> Result<Self, Error> {
        let mut items = Vec::new();
        while let Some(record) = part.record()? {
            if let Some(item) = record.strip_prefix(&[queue as u8]) {
                items.push(postcard::from_bytes(item).map_err(Error::failed)?);
            }
        }
        Ok(Self { position, items })
    }

    /// The items for a replica that continues at `next`. There are none if it has restored another snapshot instead.
    pub(crate) fn take(slot: &mut Option<Self>, next: Position) -> Vec<T> {
        let restored = slot.take().filter(|carried| carried.position.next() == next);
        restored.map(|carried| carried.items).unwrap_or_default()
    }
}
