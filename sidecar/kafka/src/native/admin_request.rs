//! Asynchronous admin requests. Each has its own result queue, and a librdkafka callback wakes the waiting
//! task.

use std::ffi::c_void;
use std::marker::PhantomData;
use std::ptr::NonNull;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::bindings as c;
use rdkafka::client::Client;
use rdkafka::types::{RDKafka, RDKafkaErrorCode as Code};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::error::{NativeError, text};
use crate::client::Context;

/// Extra time to wait beyond librdkafka's own request timeout.
const TIMEOUT_GRACE: Duration = Duration::from_secs(1);

/// The longest request timeout that librdkafka accepts.
const MAX_TIMEOUT_MS: i32 = 3_600_000;

/// An in-flight request and its result queue. Dropping it discards any late result.
pub(super) struct Call<'a> {
    queue: NonNull<c::rd_kafka_queue_t>,
    /// Borrowed by librdkafka as a raw pointer until `drop` unregisters the callback.
    notify: Arc<Notify>,
    timeout: Duration,
    client: PhantomData<&'a Client<Context>>,
}

// SAFETY: librdkafka's queues are thread-safe; the pointer is owned by this value alone.
unsafe impl Send for Call<'_> {}
// SAFETY: as above; `poll` may be called from several threads.
unsafe impl Sync for Call<'_> {}

unsafe extern "C" fn wake(_: *mut RDKafka, opaque: *mut c_void) {
    // SAFETY: `opaque` is the `Notify` of a `Call`, which outlives the callback (see `Call::drop`).
    unsafe { &*opaque.cast::<Notify>() }.notify_one();
}

impl<'a> Call<'a> {
    /// Starts a request. `send` must submit exactly one admin request with the given options and queue.
    pub(super) fn begin(
        client: &'a Client<Context>,
        operation: c::rd_kafka_admin_op_t,
        timeout: Duration,
        send: impl FnOnce(*mut RDKafka, *const c::rd_kafka_AdminOptions_t, *mut c::rd_kafka_queue_t),
    ) -> Self {
        let notify = Arc::new(Notify::new());
        // SAFETY: the client lives as long as 'a; the queue is destroyed in `drop`.
        let queue = NonNull::new(unsafe { c::rd_kafka_queue_new(client.native_ptr()) })
            .expect("librdkafka aborts instead of returning a null queue");
        // SAFETY: we own the queue, and `notify` lives until `drop` unregisters the callback.
        unsafe {
            c::rd_kafka_queue_cb_event_enable(
                queue.as_ptr(),
                Some(wake),
                Arc::as_ptr(&notify).cast_mut().cast::<c_void>(),
            );
        }
        let call = Self { queue, notify, timeout, client: PhantomData };
        let options = Options::new(client, operation, timeout);
        send(client.native_ptr(), options.0.as_ptr(), queue.as_ptr());
        call
    }

    /// Waits for the result. If this future is dropped, a late result is destroyed with the queue.
    pub(super) async fn response(self) -> Result<ResultEvent, NativeError> {
        let deadline = Instant::now() + self.timeout + TIMEOUT_GRACE;
        loop {
            if let Some(response) = self.poll() {
                return response.check();
            }
            if timeout_at(deadline, self.notify.notified()).await.is_err() {
                return Err(NativeError::new(Code::OperationTimedOut, "no response"));
            }
        }
    }

    fn poll(&self) -> Option<ResultEvent> {
        // SAFETY: the queue lives as long as self; the event is destroyed by `ResultEvent`.
        NonNull::new(unsafe { c::rd_kafka_queue_poll(self.queue.as_ptr(), 0) }).map(ResultEvent)
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        // SAFETY: we own the queue. librdkafka runs the callback under the queue lock, which disabling also
        // takes, so no callback can use `notify` afterwards. Destroying the queue also discards late
        // results.
        unsafe {
            c::rd_kafka_queue_cb_event_enable(self.queue.as_ptr(), None, std::ptr::null_mut());
            c::rd_kafka_queue_destroy(self.queue.as_ptr());
        }
    }
}

/// An owned result event. Pointers read from it are valid until it is dropped.
pub(super) struct ResultEvent(NonNull<c::rd_kafka_event_t>);

// SAFETY: the caller of poll owns the event; librdkafka keeps no reference to it.
unsafe impl Send for ResultEvent {}

impl ResultEvent {
    /// Returns the result of `request`, which is never null.
    ///
    /// # Safety
    /// `accessor` must be one of librdkafka's `rd_kafka_event_*_result` functions.
    pub(super) unsafe fn result<T>(
        &self,
        accessor: unsafe extern "C" fn(*mut c::rd_kafka_event_t) -> *const T,
        request: &str,
    ) -> Result<*const T, NativeError> {
        // SAFETY: the event lives as long as self. An accessor returns null for an event of another type.
        let result = unsafe { accessor(self.as_ptr()) };
        if result.is_null() {
            return Err(NativeError::new(Code::Fail, format!("unexpected response to {request}")));
        }
        Ok(result)
    }

    fn as_ptr(&self) -> *mut c::rd_kafka_event_t {
        self.0.as_ptr()
    }

    fn check(self) -> Result<Self, NativeError> {
        // SAFETY: the event lives as long as self, and so does its error string.
        let (code, detail) = unsafe {
            (c::rd_kafka_event_error(self.as_ptr()), text(c::rd_kafka_event_error_string(self.as_ptr())))
        };
        match Code::from(code) {
            Code::NoError => Ok(self),
            code => Err(NativeError::new(code, detail)),
        }
    }
}

impl Drop for ResultEvent {
    fn drop(&mut self) {
        // SAFETY: we own the event and destroy it once.
        unsafe { c::rd_kafka_event_destroy(self.0.as_ptr()) }
    }
}

/// Options of one admin request.
struct Options(NonNull<c::rd_kafka_AdminOptions_t>);

impl Options {
    fn new(client: &Client<Context>, operation: c::rd_kafka_admin_op_t, timeout: Duration) -> Self {
        // SAFETY: the client lives through the call; the options are destroyed in `drop`.
        let options = NonNull::new(unsafe { c::rd_kafka_AdminOptions_new(client.native_ptr(), operation) })
            .expect("librdkafka creates options for every known operation");
        let timeout = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX).clamp(1, MAX_TIMEOUT_MS);
        let mut error = [0; 128];
        // SAFETY: we own the options, the buffer length is correct, and the timeout is within librdkafka's
        // range.
        unsafe {
            c::rd_kafka_AdminOptions_set_request_timeout(
                options.as_ptr(),
                timeout,
                error.as_mut_ptr(),
                error.len(),
            );
        }
        Self(options)
    }
}

impl Drop for Options {
    fn drop(&mut self) {
        // SAFETY: we own the options and destroy them once; librdkafka copied them into the request.
        unsafe { c::rd_kafka_AdminOptions_destroy(self.0.as_ptr()) }
    }
}
