//! A model that streams its answer. It checks that every replica and replay gets the same lines and the same end.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use decree_sidecar::simulation::StreamBody;

use crate::process::Process;
use crate::world::{StreamRecord, World};

/// Starts a stream. Each line has the stream's number and its own.
pub(crate) fn start(process: &Arc<Process>) -> Box<dyn StreamBody> {
    let mut world = process.world.lock();
    let lines = world.rng.usize(1..8);
    let breaks = world.injects(0.05);
    let number = world.streams.len();
    world.streams.push(StreamRecord { lines, breaks, received: None });
    let mut unsent = (0..lines).map(|index| line(number, index)).collect::<String>();
    if breaks {
        unsent.push_str("half a line");
    }
    send(process, unsent, breaks)
}

/// A stream that sends `text` in pieces, and then ends or breaks.
pub(crate) fn send(process: &Arc<Process>, text: String, breaks: bool) -> Box<dyn StreamBody> {
    Box::new(Model { process: Arc::clone(process), unsent: text.into(), breaks })
}

fn line(stream: usize, index: usize) -> String {
    format!("{stream} {index}\n")
}

struct Model {
    process: Arc<Process>,
    unsent: Bytes,
    breaks: bool,
}

#[async_trait]
impl StreamBody for Model {
    async fn next_chunk(&mut self) -> Option<io::Result<Bytes>> {
        let (length, millis) = {
            let mut world = self.process.world.lock();
            let millis = if world.injects(0.002) { 8000 } else { world.rng.u64(..40) };
            (world.rng.usize(1..16), millis)
        };
        tokio::time::sleep(Duration::from_millis(millis)).await;
        self.process.perform("crashes in a stream", || ()).await;
        if self.unsent.is_empty() {
            return self.breaks.then(|| Err(io::Error::other("the model failed")));
        }
        Some(Ok(self.unsent.split_to(length.min(self.unsent.len()))))
    }
}

/// Checks the `lines` that an application has received, up to the end or an error.
pub(crate) fn check(world: &mut World, lines: &[Bytes], is_complete: bool) {
    let Some(first) = lines.first() else { return };
    let number = String::from_utf8_lossy(first).split(' ').next().and_then(|number| number.parse().ok());
    let number: usize = number.unwrap_or(usize::MAX);
    let is_prefix = lines.iter().enumerate().all(|(index, received)| *received == line(number, index));
    let Some(stream) = world.streams.get_mut(number).filter(|_| is_prefix) else {
        return world.fail(&format!("an application got {lines:?}, which no stream begins with"));
    };
    let received = (lines.len(), is_complete);
    let first_received = *stream.received.get_or_insert(received);
    let StreamRecord { lines: sent, breaks, .. } = *stream;
    if received != first_received {
        world.fail(&format!("stream {number} ended as {received:?}, and earlier as {first_received:?}"));
    } else if is_complete && (breaks || lines.len() < sent) {
        world.fail(&format!("stream {number} ended without an error, although it is incomplete"));
    }
    world.count(match (is_complete, breaks) {
        (true, _) => "complete streams",
        (false, true) => "streams broken by the upstream",
        (false, false) => "streams broken by a lost caller",
    });
}
