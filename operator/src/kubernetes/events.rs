//! Publishes Kubernetes Events, deduplicated so that they are not repeated on every reconcile.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::ObjectReference;
use kube::Client;
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use parking_lot::Mutex;

/// How long a duplicate Event is suppressed.
const DEDUP_WINDOW: Duration = Duration::from_secs(600);
/// Timeout for writing an Event, so that a slow API server does not stall a reconcile.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(3);
/// Length in bytes at which an Event's message is truncated.
const MAX_MESSAGE_BYTES: usize = 1000;
const CONTROLLER: &str = "decree-operator";

/// An Event to publish.
#[derive(Clone, Debug, PartialEq)]
pub struct PendingEvent {
    /// The object that the Event is about.
    pub about: ObjectReference,
    /// Whether the type is `Warning` (a problem) or `Normal` (an action taken).
    pub warning: bool,
    /// A CamelCase reason.
    pub reason: String,
    /// What happened, which field is involved and what to do.
    pub message: String,
}

/// Publishes Events. Clones share the deduplication state.
#[derive(Clone)]
pub struct Events {
    client: Client,
    reporter: Reporter,
    recorder: Recorder,
    published: Arc<Mutex<PublishedEvents>>,
}

type PublishedEvents = HashMap<Key, Instant>;

/// A hash of a published Event. Keeping the full text for a thousand new engines would hold 3 MB for ten
/// minutes.
type Key = u64;

impl Events {
    /// Creates a publisher that names `pod`, if known, as the reporting instance.
    pub fn new(client: Client, pod: Option<String>) -> Self {
        let reporter = Reporter { controller: CONTROLLER.into(), instance: pod };
        let recorder = Recorder::new(client.clone(), reporter.clone());
        Self { client, reporter, recorder, published: Arc::default() }
    }

    /// Publishes the Events that were not published recently. A failed write is logged, and is retried if the
    /// next reconcile produces the Event again.
    pub async fn publish(&self, events: Vec<PendingEvent>) {
        let now = Instant::now();
        for pending in events {
            let key = key(&pending);
            let due = due(&mut self.published.lock(), key, now);
            if due && !self.write(pending).await {
                self.published.lock().remove(&key);
            }
        }
    }

    /// Returns `false` if the write should be retried.
    async fn write(&self, pending: PendingEvent) -> bool {
        let PendingEvent { about: object, warning, reason, message } = pending;
        let event = Event {
            type_: if warning { EventType::Warning } else { EventType::Normal },
            action: reason.clone(),
            reason,
            note: Some(truncate_message(message)),
            secondary: None,
        };
        // A recorder merges Events with the same reason into a series that keeps the first message. Use a
        // fresh one for Normal Events, so that each action is reported.
        let fresh = (!warning).then(|| Recorder::new(self.client.clone(), self.reporter.clone()));
        let recorder = fresh.as_ref().unwrap_or(&self.recorder);
        match tokio::time::timeout(PUBLISH_TIMEOUT, recorder.publish(&event, &object)).await {
            Ok(Ok(())) => return true,
            // A terminating namespace accepts no new objects. The conditions carry the same information.
            Ok(Err(error)) if is_namespace_terminating(&error) => return true,
            Ok(Err(error)) => tracing::warn!(%error, reason = event.reason, "failed to write an Event"),
            Err(_) => tracing::warn!(reason = event.reason, "timed out writing an Event"),
        }
        false
    }
}

/// Whether the request failed because the namespace is terminating.
fn is_namespace_terminating(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else { return false };
    let causes = status.details.iter().flat_map(|details| &details.causes);
    causes.into_iter().any(|cause| cause.reason == "NamespaceTerminating")
}

fn due(published: &mut PublishedEvents, key: Key, now: Instant) -> bool {
    published.retain(|_, at| now.saturating_duration_since(*at) < DEDUP_WINDOW);
    let is_new = !published.contains_key(&key);
    if is_new {
        published.insert(key, now);
    }
    is_new
}

/// The deduplication key: the object, the reason and, for Normal Events, the message. A warning's message is
/// left out because it may contain changing numbers.
fn key(pending: &PendingEvent) -> Key {
    let PendingEvent { about: object, warning, reason, message } = pending;
    let mut hasher = DefaultHasher::new();
    (&object.uid, reason, (!warning).then_some(message)).hash(&mut hasher);
    hasher.finish()
}

fn truncate_message(mut message: String) -> String {
    if message.len() > MAX_MESSAGE_BYTES {
        message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
        message.push('…');
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning_event(uid: &str, reason: &str) -> PendingEvent {
        let object = ObjectReference { uid: Some(uid.into()), ..ObjectReference::default() };
        PendingEvent { about: object, warning: true, reason: reason.into(), message: String::new() }
    }

    #[test]
    fn a_duplicate_event_is_suppressed_until_the_window_ends() {
        let mut published = PublishedEvents::new();
        let now = Instant::now();
        assert!(due(&mut published, key(&warning_event("a", "X")), now));
        assert!(!due(&mut published, key(&warning_event("a", "X")), now + DEDUP_WINDOW / 2));
        assert!(
            due(&mut published, key(&warning_event("a", "X")), now + DEDUP_WINDOW),
            "a suppressed duplicate does not extend the window"
        );
        assert!(due(&mut published, key(&warning_event("a", "Y")), now));
        assert!(due(&mut published, key(&warning_event("b", "X")), now));
        assert!(due(&mut published, key(&warning_event("b", "X")), now + DEDUP_WINDOW * 2));
        assert_eq!(published.len(), 1, "expired entries are dropped");
    }

    #[test]
    fn normal_events_are_deduplicated_by_message_and_warnings_by_reason() {
        let mut published = PublishedEvents::new();
        let now = Instant::now();
        let with_message = |warning, message: &str| PendingEvent {
            warning,
            message: message.into(),
            ..warning_event("a", "X")
        };
        let mut is_due = |pending: PendingEvent| due(&mut published, key(&pending), now);
        assert!(is_due(with_message(false, "one joined")) && is_due(with_message(false, "another joined")));
        assert!(!is_due(with_message(false, "one joined")));
        assert!(is_due(with_message(true, "5 s behind")) && !is_due(with_message(true, "6 s behind")));
    }

    #[test]
    fn a_terminating_namespace_is_recognized_in_the_api_error() {
        let refused = |cause: &str| {
            let status = serde_json::json!({
                "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "reason": "Forbidden", "code": 403,
                "message": "events.events.k8s.io \"x\" is forbidden: it is being terminated",
                "details": {"name": "x", "kind": "events", "causes": [{"reason": cause, "field": "metadata.namespace"}]},
            });
            kube::Error::Api(serde_json::from_value(status).unwrap())
        };
        assert!(is_namespace_terminating(&refused("NamespaceTerminating")));
        assert!(!is_namespace_terminating(&refused("Another")));
    }

    #[test]
    fn a_long_message_is_cut_between_characters() {
        let cut = truncate_message("ä".repeat(600));
        assert!(cut.len() <= MAX_MESSAGE_BYTES + '…'.len_utf8() && cut.ends_with("ä…"));
    }
}
