//! The latest delivery intent, kept in its own file so that writing it before every delivery is cheap.
//!
//! Each delivery has a sequence number, and the journal records the highest finished one. A delivery therefore
//! finishes in the commit that records its result, with no write to this file. Writes alternate between two
//! checksummed slots. A wrong checksum counts as damage, because that slot may have held an open intent. A write can be
//! torn only if it exceeds a page, which takes about a thousand listeners.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::Path;

use parking_lot::{Mutex, MutexGuard};
use xxhash_rust::xxh3::xxh3_64;

use super::error::Error;
use crate::replica::schema::DeliveryIntent;

/// The file name within the journal's directory.
pub(super) const NAME: &str = "begun";
/// The size of one slot. Fits an instance with a few thousand listeners.
const SLOT_BYTES: usize = 16 << 10;
/// The size of a slot's header: checksum, length and sequence number.
const HEADER_BYTES: usize = 8 + 4 + 8;

/// A delivery's sequence number and its intent. The intent is `None` if the slot is intact but this build cannot
/// decode it. That delivery did start.
pub(super) type Slot = (u64, Option<DeliveryIntent>);

/// The delivery intent file.
#[derive(Debug)]
pub(super) struct IntentFile {
    file: File,
    written: Mutex<Written>,
}

#[derive(Debug)]
struct Written {
    /// The sequence number of the latest delivery.
    number: u64,
    /// Reused to avoid an allocation per delivery.
    buffer: Vec<u8>,
}

impl IntentFile {
    /// Opens the file and returns the latest intent with its sequence number.
    pub(super) fn open(folder: &Path) -> Result<(Self, Option<Slot>), Error> {
        let io = |error: std::io::Error| Error { attempt: "open", detail: error.to_string() };
        let mut options = OpenOptions::new();
        let file = options.create(true).truncate(false).read(true).write(true).open(folder.join(NAME));
        let file = file.map_err(io)?;
        // Preallocate, so that a full disk cannot fail this write later.
        let length = usize::try_from(file.metadata().map_err(io)?.len()).unwrap_or(usize::MAX);
        let missing = (2 * SLOT_BYTES).saturating_sub(length);
        file.write_all_at(&vec![0; missing], length as u64).map_err(io)?;
        let mut slots = vec![0; 2 * SLOT_BYTES];
        file.read_exact_at(&mut slots, 0).map_err(Error::reading("open"))?;
        let is_written = |slot: &[u8]| slot[..HEADER_BYTES] != [0; HEADER_BYTES];
        if slots.chunks(SLOT_BYTES).any(|slot| is_written(slot) && decode(slot).is_none()) {
            return Err(Error::damaged("a delivery intent is corrupt"));
        }
        let last = slots.chunks(SLOT_BYTES).filter_map(decode).max_by_key(|(number, _)| *number);
        let number = last.as_ref().map_or(0, |(number, _)| *number);
        let written = Mutex::new(Written { number, buffer: Vec::new() });
        Ok((Self { file, written }, last))
    }

    /// Makes the sequence continue after `number`.
    pub(super) fn continue_after(&self, number: u64) {
        let mut written = self.written();
        written.number = written.number.max(number);
    }

    /// Writes a delivery intent. It is in the page cache when this returns.
    pub(super) fn write(&self, intent: &DeliveryIntent) -> Result<(), Error> {
        let failed = |detail: String| Error { attempt: "write", detail };
        let mut written = self.written();
        let number = written.number + 1;
        let mut bytes = std::mem::take(&mut written.buffer);
        bytes.clear();
        bytes.resize(HEADER_BYTES, 0);
        let encoded = postcard::to_extend(&(intent, intent.batch_end), bytes);
        let mut bytes = encoded.map_err(|error| failed(error.to_string()))?;
        let length = bytes.len() - HEADER_BYTES;
        if bytes.len() > SLOT_BYTES {
            return Err(failed(format!(
                "the delivery intent needs {length} bytes, but the limit is {}",
                SLOT_BYTES - HEADER_BYTES
            )));
        }
        bytes[8..12].copy_from_slice(&(length as u32).to_be_bytes());
        bytes[12..HEADER_BYTES].copy_from_slice(&number.to_be_bytes());
        let sum = xxh3_64(&bytes[8..]);
        bytes[..8].copy_from_slice(&sum.to_be_bytes());
        let slot = (number % 2) * SLOT_BYTES as u64;
        self.file.write_all_at(&bytes, slot).map_err(|error| failed(error.to_string()))?;
        written.number = number;
        written.buffer = bytes;
        Ok(())
    }

    /// The sequence number of the latest delivery.
    pub(super) fn number(&self) -> u64 {
        self.written().number
    }

    fn written(&self) -> MutexGuard<'_, Written> {
        self.written.lock()
    }
}

/// Returns `None` for an empty or damaged slot.
fn decode(slot: &[u8]) -> Option<Slot> {
    let (sum, rest) = slot.split_first_chunk::<8>()?;
    let (length, _) = rest.split_first_chunk::<4>()?;
    let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
    let checked = rest.get(..4 + 8 + length)?;
    if xxh3_64(checked) != u64::from_be_bytes(*sum) {
        return None;
    }
    let (number, intent) = checked.get(4..)?.split_first_chunk::<8>()?;
    let intent = postcard::take_from_bytes(intent).ok().map(|(intent, rest)| DeliveryIntent {
        // A slot may end before this field.
        batch_end: postcard::from_bytes(rest).ok().flatten(),
        ..intent
    });
    Some((u64::from_be_bytes(*number), intent))
}

#[cfg(test)]
mod tests {
    use decree_wire::position::Position;

    use super::*;
    use crate::app::instance::InstanceId;

    fn intent(position: u64) -> DeliveryIntent {
        let instance = InstanceId { boot: "boot".into(), listeners: [7].into() };
        DeliveryIntent {
            position: Position(position),
            attempt: 1,
            instance,
            idempotent: false,
            batch_end: None,
        }
    }

    #[test]
    fn a_batchs_end_is_stored_compatibly_with_the_released_encoding() {
        let folder = tempfile::tempdir().unwrap();
        let (file, _) = IntentFile::open(folder.path()).unwrap();
        let batch = DeliveryIntent { batch_end: Some(Position(9)), ..intent(3) };
        file.write(&batch).unwrap();
        assert_eq!(IntentFile::open(folder.path()).unwrap().1, Some((1, Some(batch))));
        assert_eq!(postcard::from_bytes(&file.written().buffer[HEADER_BYTES..]), Ok(intent(3)));

        let released = postcard::to_stdvec(&intent(3)).unwrap();
        let checked = [&(released.len() as u32).to_be_bytes()[..], &4_u64.to_be_bytes(), &released].concat();
        let slot = [&xxh3_64(&checked).to_be_bytes()[..], &checked].concat();
        assert_eq!(decode(&slot), Some((4, Some(intent(3)))));
    }

    #[test]
    fn the_last_intent_is_recovered_and_a_corrupt_one_is_damage() {
        let folder = tempfile::tempdir().unwrap();
        let open = || IntentFile::open(folder.path()).unwrap();
        let (intents, last) = open();
        assert_eq!(last, None);
        for position in 1..=5 {
            intents.write(&intent(position)).unwrap();
        }
        assert_eq!(open().1, Some((5, Some(intent(5)))));
        let (intents, _) = open();
        intents.write(&intent(6)).unwrap();
        // Corrupt each byte of the sixth intent in turn.
        let file = &intents.file;
        let mut whole = vec![0; intents.written().buffer.len()];
        file.read_exact_at(&mut whole, 0).unwrap();
        for (at, byte) in (0..).zip(&whole) {
            file.write_all_at(&[!byte], at).unwrap();
            assert!(IntentFile::open(folder.path()).unwrap_err().is_damage(), "byte {at}");
            file.write_all_at(&[*byte], at).unwrap();
        }
        assert_eq!(open().1, Some((6, Some(intent(6)))));
    }

    #[test]
    fn a_short_intent_file_is_extended() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(NAME), [0; 100]).unwrap();
        let (intents, last) = IntentFile::open(folder.path()).unwrap();
        assert_eq!((last, intents.file.metadata().unwrap().len()), (None, 2 * SLOT_BYTES as u64));
        intents.continue_after(9);
        intents.write(&intent(3)).unwrap();
        assert_eq!(IntentFile::open(folder.path()).unwrap().1, Some((10, Some(intent(3)))));
    }
}
