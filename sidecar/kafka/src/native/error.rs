//! Raw librdkafka errors and C string conversions.

use std::collections::BTreeMap;
use std::ffi::{CStr, CString, c_char};

use rdkafka::types::RDKafkaErrorCode as Code;

/// An error code with the message from librdkafka or the broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NativeError {
    pub(crate) code: Code,
    pub(crate) detail: String,
}

impl NativeError {
    pub(super) fn new(code: Code, detail: impl Into<String>) -> Self {
        Self { code, detail: detail.into() }
    }
}

impl From<std::ffi::NulError> for NativeError {
    fn from(error: std::ffi::NulError) -> Self {
        Self::new(Code::InvalidArgument, error.to_string())
    }
}

/// Copies a C string. A null pointer yields an empty string.
///
/// # Safety
/// `text` must be null or point to a NUL-terminated string that outlives the call.
pub(super) unsafe fn text(text: *const c_char) -> String {
    if text.is_null() {
        return String::new();
    }
    // SAFETY: `text` is not null, and the caller guarantees that it is terminated.
    unsafe { CStr::from_ptr(text) }.to_string_lossy().into_owned()
}

/// Converts key-value pairs to C strings.
pub(super) fn strings(entries: &BTreeMap<String, String>) -> Result<Vec<(CString, CString)>, NativeError> {
    entries
        .iter()
        .map(|(key, value)| Ok((CString::new(key.as_str())?, CString::new(value.as_str())?)))
        .collect()
}
