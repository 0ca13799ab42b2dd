//! Raw Kafka records: an uninterpreted key, value and ordered headers.

use bytes::Bytes;

/// Header limit for fetched records. One extra header is kept so that callers can detect the overflow.
/// Without a limit, a 10 MB record of three-byte headers would expand to gigabytes.
pub const MAX_HEADERS: usize = 4096;

/// Value size limit for fetched records, also with one extra byte kept. A compressed batch can expand a
/// thousandfold.
pub const MAX_VALUE: usize = 16 << 20;

/// A record header. Names may repeat, and order is preserved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    pub name: String,
    /// Kafka distinguishes an empty value from a null one.
    pub value: Option<Bytes>,
}

impl Header {
    pub fn new(name: impl Into<String>, value: impl Into<Bytes>) -> Self {
        Self { name: name.into(), value: Some(value.into()) }
    }
}

/// A record to be appended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewRecord {
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<Header>,
    /// Milliseconds since the Unix epoch. Defaults to the client's clock. Ignored by topics with
    /// `LogAppendTime`.
    pub timestamp: Option<i64>,
}

impl NewRecord {
    /// Returns the total size of the key, value and headers in bytes.
    pub fn size(&self) -> usize {
        size(&self.key, &self.value, &self.headers)
    }
}

/// A fetched record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub offset: i64,
    /// Milliseconds since the Unix epoch, or -1 if the record has no timestamp.
    pub timestamp: i64,
    /// Epoch of the leader that appended the batch, if the broker reports it.
    pub leader_epoch: Option<i32>,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<Header>,
}

impl Record {
    /// Returns the total size of the key, value and headers in bytes.
    pub fn size(&self) -> usize {
        size(&self.key, &self.value, &self.headers)
    }
}

/// The offset and timestamp of an appended record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sent {
    pub offset: i64,
    /// The broker's time with `LogAppendTime`, otherwise the record's own timestamp.
    pub timestamp: i64,
}

fn size(key: &Option<Bytes>, value: &Option<Bytes>, headers: &[Header]) -> usize {
    let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    len(key) + len(value) + headers.iter().map(|header| header.name.len() + len(&header.value)).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_size_includes_key_value_and_headers() {
        let record = NewRecord {
            key: Some(Bytes::from_static(b"k")),
            value: Some(Bytes::from_static(b"value")),
            headers: vec![Header::new("ce_id", "1"), Header { name: "empty".into(), value: None }],
            timestamp: None,
        };
        assert_eq!(record.size(), 1 + 5 + 5 + 1 + 5);
        assert_eq!(NewRecord::default().size(), 0);
    }
}
