//! Consumer events, including details that rdkafka omits: the offset of EOF and error events, and the leader
//! epoch.

use std::ffi::{CString, c_int, c_void};
use std::ptr::NonNull;
use std::slice;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rdkafka::bindings as c;
use rdkafka::client::Client;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::BorrowedMessage;
use rdkafka::types::RDKafkaErrorCode as Code;

use super::error::{NativeError, text};
use crate::PARTITION;
use crate::client::Context;
use crate::record::{Header, MAX_HEADERS, MAX_VALUE, Record};

/// An event from a consumer's queue.
#[derive(Debug)]
pub(crate) enum Event {
    Record {
        topic: String,
        record: Record,
    },
    /// End of partition: every record before `offset` has been delivered.
    End {
        topic: String,
        offset: i64,
    },
    /// An error for one topic, or for the whole client if `topic` is `None`.
    Failed {
        topic: Option<String>,
        error: NativeError,
    },
    Committed(Result<(), NativeError>),
    Log {
        level: RDKafkaLogLevel,
        facility: String,
        message: String,
    },
    /// Any other event.
    Other,
}

/// A consumer's queues: one for records and errors, and one for logs.
pub(crate) struct EventQueue {
    records: Queue,
    logs: Queue,
    /// An event taken from `records` and held until earlier log events have been returned.
    held: Mutex<Option<Event>>,
    /// Declared last, because the queues must be dropped before their consumer.
    _consumer: Arc<BaseConsumer<Context>>,
}

impl EventQueue {
    /// Returns `None` if the consumer has no group.
    pub(crate) fn of(consumer: Arc<BaseConsumer<Context>>) -> Option<Self> {
        let client = consumer.client().native_ptr();
        // SAFETY: the consumer outlives the queues, whose references are released in `drop`.
        let records = Queue::new(unsafe { c::rd_kafka_queue_get_consumer(client) })?;
        // rdkafka routes logs to the record queue, which can deadlock. Polling holds the queue lock while it
        // drops outdated events. That may release a partition, which writes a debug log to the same queue.
        // SAFETY: as above.
        let logs = Queue::new(unsafe { c::rd_kafka_queue_new(client) })?;
        // SAFETY: the client and queue are valid; librdkafka takes its own reference.
        let code = Code::from(unsafe { c::rd_kafka_set_log_queue(client, logs.0.as_ptr()) });
        (code == Code::NoError).then(|| Self { records, logs, held: Mutex::default(), _consumer: consumer })
    }

    /// Returns the next event without waiting. Logs are returned before records that arrived after them.
    pub(crate) fn poll(&self) -> Option<Event> {
        let mut held = self.held.lock();
        if held.is_none() {
            *held = self.records.poll();
        }
        self.logs.poll().or_else(|| held.take())
    }
}

/// An owned reference to a librdkafka queue.
struct Queue(NonNull<c::rd_kafka_queue_t>);

// SAFETY: librdkafka's queues are thread-safe, and the reference to this one is owned by this value alone.
unsafe impl Send for Queue {}
// SAFETY: as above.
unsafe impl Sync for Queue {}

impl Queue {
    /// Takes ownership of `reference`. The value must be dropped before its client.
    fn new(reference: *mut c::rd_kafka_queue_t) -> Option<Self> {
        NonNull::new(reference).map(Self)
    }

    fn poll(&self) -> Option<Event> {
        // SAFETY: the queue lives as long as `self`. The event is copied and destroyed here.
        unsafe {
            let event = c::rd_kafka_queue_poll(self.0.as_ptr(), 0);
            if event.is_null() {
                return None;
            }
            let read = read(event);
            c::rd_kafka_event_destroy(event);
            Some(read)
        }
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        // SAFETY: we own the reference and release it once, while the client is still alive.
        unsafe { c::rd_kafka_queue_destroy(self.0.as_ptr()) }
    }
}

/// Returns the next log or error event of a non-consumer client without waiting. rdkafka never polls an admin
/// client's main queue, so it would otherwise grow throughout an outage.
pub(crate) fn poll_main(client: &Client<Context>) -> Option<Event> {
    // SAFETY: the client outlives the call, and the queue reference is released before returning.
    Queue::new(unsafe { c::rd_kafka_queue_get_main(client.native_ptr()) })?.poll()
}

/// # Safety
/// `event` is a live event.
unsafe fn read(event: *mut c::rd_kafka_event_t) -> Event {
    // SAFETY: the caller guarantees a valid event; all data is copied out of it.
    unsafe {
        match c::rd_kafka_event_type(event) {
            c::RD_KAFKA_EVENT_FETCH => fetched(event),
            c::RD_KAFKA_EVENT_ERROR => failed(event),
            c::RD_KAFKA_EVENT_OFFSET_COMMIT => {
                Event::Committed(match Code::from(c::rd_kafka_event_error(event)) {
                    Code::NoError => Ok(()),
                    code => Err(NativeError::new(code, text(c::rd_kafka_event_error_string(event)))),
                })
            }
            c::RD_KAFKA_EVENT_LOG => logged(event),
            _ => Event::Other,
        }
    }
}

/// # Safety
/// `event` is a live event of type FETCH.
unsafe fn fetched(event: *mut c::rd_kafka_event_t) -> Event {
    // SAFETY: a consumer's FETCH event holds one message, which lives as long as the event.
    unsafe {
        let message = c::rd_kafka_event_message_next(event);
        if message.is_null() {
            return Event::Other;
        }
        let topic = text(c::rd_kafka_topic_name((*message).rkt));
        match Code::from((*message).err) {
            Code::NoError => Event::Record { topic, record: record(&*message) },
            Code::PartitionEOF => Event::End { topic, offset: (*message).offset },
            code => Event::Failed {
                topic: Some(topic),
                error: NativeError::new(code, text(c::rd_kafka_message_errstr(message))),
            },
        }
    }
}

/// # Safety
/// `event` is a live event of type ERROR.
unsafe fn failed(event: *mut c::rd_kafka_event_t) -> Event {
    // SAFETY: the caller guarantees a valid event; we own the returned topic partition.
    unsafe {
        let code = Code::from(c::rd_kafka_event_error(event));
        let error = NativeError::new(code, text(c::rd_kafka_event_error_string(event)));
        let partition = c::rd_kafka_event_topic_partition(event);
        if partition.is_null() {
            return Event::Failed { topic: None, error };
        }
        let topic = text((*partition).topic);
        let offset = (*partition).offset;
        c::rd_kafka_topic_partition_destroy(partition);
        match code {
            Code::PartitionEOF => Event::End { topic, offset },
            _ => Event::Failed { topic: Some(topic), error },
        }
    }
}

/// # Safety
/// `event` is a live event of type LOG.
unsafe fn logged(event: *mut c::rd_kafka_event_t) -> Event {
    let mut facility = std::ptr::null();
    let mut message = std::ptr::null();
    let mut level = 0;
    // SAFETY: the caller guarantees a valid event, which owns the returned strings.
    unsafe {
        if c::rd_kafka_event_log(event, &mut facility, &mut message, &mut level) != 0 {
            return Event::Other;
        }
        Event::Log { level: log_level(level), facility: text(facility), message: text(message) }
    }
}

/// Converts a syslog severity.
fn log_level(level: c_int) -> RDKafkaLogLevel {
    match level {
        ..=2 => RDKafkaLogLevel::Critical,
        3 => RDKafkaLogLevel::Error,
        4 => RDKafkaLogLevel::Warning,
        5 => RDKafkaLogLevel::Notice,
        6 => RDKafkaLogLevel::Info,
        7.. => RDKafkaLogLevel::Debug,
    }
}

/// # Safety
/// `message` is a live message without an error.
unsafe fn record(message: &c::rd_kafka_message_t) -> Record {
    // SAFETY: key, payload and headers live as long as the message and are copied.
    unsafe {
        let mut kind = c::rd_kafka_timestamp_type_t::RD_KAFKA_TIMESTAMP_NOT_AVAILABLE;
        let timestamp = c::rd_kafka_message_timestamp(message, &mut kind);
        let epoch = c::rd_kafka_message_leader_epoch(message);
        Record {
            offset: message.offset,
            timestamp,
            leader_epoch: (epoch >= 0).then_some(epoch),
            key: bytes(message.key, message.key_len),
            value: bytes(message.payload, message.len.min(MAX_VALUE + 1)),
            headers: headers(message),
        }
    }
}

/// # Safety
/// `message` is a live message.
unsafe fn headers(message: &c::rd_kafka_message_t) -> Vec<Header> {
    let mut list = std::ptr::null_mut();
    let mut headers = Vec::new();
    // SAFETY: the headers live as long as the message; each name and value is copied.
    unsafe {
        if Code::from(c::rd_kafka_message_headers(message, &mut list)) != Code::NoError {
            return headers;
        }
        let mut name = std::ptr::null();
        let mut value = std::ptr::null();
        let mut size = 0;
        while headers.len() <= MAX_HEADERS
            && Code::from(c::rd_kafka_header_get_all(list, headers.len(), &mut name, &mut value, &mut size))
                == Code::NoError
        {
            headers.push(Header { name: text(name), value: bytes(value, size) });
        }
    }
    headers
}

/// # Safety
/// `start` is null or points to `size` bytes.
unsafe fn bytes(start: *const c_void, size: usize) -> Option<Bytes> {
    // SAFETY: `start` is not null, and the caller guarantees its length.
    (!start.is_null())
        .then(|| Bytes::copy_from_slice(unsafe { slice::from_raw_parts(start.cast::<u8>(), size) }))
}

/// Returns whether an unacknowledged record may still have been persisted.
pub(crate) fn message_status(message: &BorrowedMessage<'_>) -> c::rd_kafka_msg_status_t {
    // SAFETY: the message lives as long as the borrow.
    unsafe { c::rd_kafka_message_status(message.ptr()) }
}

/// Returns the cached low and high watermarks from the last fetch, or `None` before the first.
pub(crate) fn watermarks(consumer: &BaseConsumer<Context>, topic: &str) -> Option<(i64, i64)> {
    let topic = CString::new(topic).ok()?;
    let mut low = -1;
    let mut high = -1;
    // SAFETY: the consumer and the name outlive the call, which only reads cached values.
    let code = unsafe {
        c::rd_kafka_get_watermark_offsets(
            consumer.client().native_ptr(),
            topic.as_ptr(),
            PARTITION,
            &mut low,
            &mut high,
        )
    };
    (Code::from(code) == Code::NoError && low >= 0 && high >= 0).then_some((low, high))
}
