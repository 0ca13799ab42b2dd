//! Reads the fields of a response in Kafka's non-flexible encoding.
//!
//! `kafka-protocol` encodes the requests but does not decode the responses. It allocates each array at the
//! length that the peer declares, so a few invalid bytes could abort the process.

use bytes::{Buf, Bytes, TryGetError};

use super::failure::Failure;

/// The unread part of a response.
#[derive(Debug)]
pub(crate) struct Decoder(Bytes);

impl From<TryGetError> for Failure {
    fn from(_: TryGetError) -> Self {
        Self::malformed("it is truncated")
    }
}

impl Decoder {
    pub(crate) fn new(response: impl Into<Bytes>) -> Self {
        Self(response.into())
    }

    pub(crate) fn i16(&mut self) -> Result<i16, Failure> {
        Ok(self.0.try_get_i16()?)
    }

    pub(crate) fn i32(&mut self) -> Result<i32, Failure> {
        Ok(self.0.try_get_i32()?)
    }

    pub(crate) fn i64(&mut self) -> Result<i64, Failure> {
        Ok(self.0.try_get_i64()?)
    }

    pub(crate) fn bool(&mut self) -> Result<bool, Failure> {
        Ok(self.0.try_get_u8()? != 0)
    }

    pub(crate) fn f64(&mut self) -> Result<f64, Failure> {
        Ok(self.0.try_get_f64()?)
    }

    /// Reads the length of an array or byte string. Null counts as empty.
    pub(crate) fn length(&mut self) -> Result<usize, Failure> {
        Ok(usize::try_from(self.i32()?).unwrap_or(0))
    }

    pub(crate) fn bytes(&mut self) -> Result<Bytes, Failure> {
        let length = self.length()?;
        self.take(length)
    }

    /// Reads a nullable string.
    pub(crate) fn string(&mut self) -> Result<Option<String>, Failure> {
        let Ok(length) = usize::try_from(self.i16()?) else { return Ok(None) };
        Ok(Some(String::from_utf8_lossy(&self.take(length)?).into_owned()))
    }

    /// Reads an error code and its message, and fails unless the code is 0.
    pub(crate) fn status(&mut self) -> Result<(), Failure> {
        let code = self.i16()?;
        Failure::check(code, self.string()?.as_deref())
    }

    fn take(&mut self, length: usize) -> Result<Bytes, Failure> {
        if length > self.0.len() {
            return Err(Failure::malformed("it is truncated"));
        }
        Ok(self.0.split_to(length))
    }
}
