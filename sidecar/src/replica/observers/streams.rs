//! Reports the responses that were stopped because they did not end, or that should have been.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::heartbeat::reason;
use tokio::time::Instant;

use crate::replica::core::applied::Applied;
use crate::replica::diagnosis;
use crate::replica::journal::Error;
use crate::replica::ports::observer::Observer;
use crate::replica::ports::streams::Streams;
use crate::replica::status::Findings;
use crate::replica::status::publisher::Writer;

/// How long a stopped stream is reported.
const WARNING_TIME: Duration = Duration::from_secs(3600);

#[derive(Debug)]
pub(crate) struct StreamReports {
    findings: Writer<Findings>,
    streams: Option<Arc<Streams>>,
    warned: Option<Instant>,
}

impl StreamReports {
    pub(super) fn new(streams: Option<Arc<Streams>>, findings: Writer<Findings>) -> Self {
        Self { findings, streams, warned: None }
    }
}

impl Observer for StreamReports {
    fn tick(&mut self) {
        if self.warned.take_if(|warned| warned.elapsed() >= WARNING_TIME).is_some() {
            self.findings.update(|findings| findings.clear_warning(reason::STREAM_STOPPED));
        }
    }

    fn applied(&mut self, applied: &Applied, is_live: bool) -> Result<(), Error> {
        let Some((streams, (delivery, _))) = self.streams.as_ref().zip(applied.exchange()) else {
            return Ok(());
        };
        let Some((position, stop, read)) = streams.take_ended(delivery.place.position) else { return Ok(()) };
        let request = diagnosis::describe(delivery.command);
        self.findings.update(|findings| {
            if read != stop.events {
                findings.suspect(diagnosis::stream_differs(position, &request, read, stop.events));
            }
            if is_live {
                findings.clear_warning(reason::STREAM_STOPPED);
                findings.warn(diagnosis::stream_stopped(position, &request, stop.events, stop.idle));
                self.warned = Some(Instant::now());
            }
        });
        Ok(())
    }
}
