//! Asks a topic's broker for its last entry, on a subscription that stays open between frequent requests.

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::client;
use crate::error::Error;
use crate::message::MessageId;
use crate::subscription::Subscription;
use crate::topic::LogTopic;

/// The topic's broker is looked up again after this time, in case another one has taken over.
const LIFETIME: Duration = Duration::from_secs(5);

pub(crate) type Request = oneshot::Sender<Result<MessageId, Error>>;

pub(crate) async fn serve(topic: LogTopic, mut requests: mpsc::Receiver<Request>) -> Infallible {
    let mut open: Option<(Subscription, Instant)> = None;
    loop {
        let request = tokio::select! {
            biased;
            Some(request) = requests.recv() => request,
            () = discard_messages(&mut open) => continue,
        };
        if request.is_closed() {
            continue;
        }
        let last = client::with_timeout(&topic.name, last_id(&topic, &mut open)).await;
        // The caller may have stopped waiting.
        let _ = request.send(last);
    }
}

/// Leaves `open` empty after a failure.
async fn last_id(topic: &LogTopic, open: &mut Option<(Subscription, Instant)>) -> Result<MessageId, Error> {
    let (mut probe, expires) = match open.take().filter(|(_, expires)| Instant::now() < *expires) {
        Some(open) => open,
        None => (Subscription::probe_end(&topic.connection, &topic.name).await?, Instant::now() + LIFETIME),
    };
    let last = probe.last_id().await?.ok_or_else(|| Error::Missing(topic.name.clone()))?;
    *open = Some((probe, expires));
    Ok(last)
}

/// Closes the subscription once it has expired or failed. Never returns if there is none.
async fn discard_messages(open: &mut Option<(Subscription, Instant)>) {
    let Some((probe, expires)) = open else { return std::future::pending().await };
    while Instant::now() < *expires && matches!(timeout_at(*expires, probe.next()).await, Ok(Ok(_))) {}
    *open = None;
}
