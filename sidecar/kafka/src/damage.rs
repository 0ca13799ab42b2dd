//! Recognizes a damaged record batch among a consumer's errors.
//!
//! librdkafka reports a failed checksum after the records that precede the batch, but does not stop. It parses on from
//! inside the batch, so it may fetch the same batch forever or continue at an arbitrary offset. A consumer must therefore
//! set its position again before it uses later events.

use rdkafka::types::RDKafkaErrorCode as Code;

use crate::native::NativeError;

pub(crate) fn is_damaged_batch(error: &NativeError) -> bool {
    match error.code {
        // The client found the first, and the broker the second.
        Code::BadMessage | Code::InvalidMessage => true,
        // The checksum does not cover the byte with the batch's format version.
        Code::NotImplemented => error.detail.contains("MagicByte"),
        _ => false,
    }
}
