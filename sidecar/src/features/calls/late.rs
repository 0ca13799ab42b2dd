//! Calls that name a command which has ended. They cannot be recorded, so each replica would get its own response. No I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::hook::Capability;
use decree_wire::position::Position;
use tokio::time::Instant;

use crate::protocol::calls::Recording;
use crate::protocol::calls::span::CallSpan;

/// How long a late call is reported.
const WARNING_TIME: Duration = Duration::from_secs(3600);
/// Limit on the detached commands that are remembered. Calls of older commands are only reported.
const MAX_DETACHED: usize = 4096;
const AWAIT_ADVICE: &str = "Await the call in the handler, or in the framework's background tasks.";

#[derive(Debug, Default)]
pub(super) struct LateCalls {
    /// The recorded upstreams of the last command.
    upstreams: Vec<String>,
    /// From this command on, late calls are refused, unless it is `detached`.
    refused_from: Option<Position>,
    detached: BTreeSet<Position>,
    last_report: Option<(Instant, String)>,
}

impl LateCalls {
    /// Takes note of a command that is about to be delivered.
    pub(super) fn begin(&mut self, command: Position, recording: Recording<'_>) {
        if self.upstreams != recording.upstreams || recording.span == CallSpan::Response {
            recording.upstreams.clone_into(&mut self.upstreams);
            self.refused_from = None;
        }
        if recording.span == CallSpan::Response || self.upstreams.is_empty() {
            return;
        }
        self.refused_from = Some(self.refused_from.map_or(command, |first| first.min(command)));
        if recording.is_detached {
            self.detached.insert(command);
        }
        if self.detached.len() > MAX_DETACHED {
            self.refused_from = self.refused_from.max(self.detached.pop_first().map(Position::next));
        }
    }

    pub(super) fn records(&self, upstream: &str) -> bool {
        self.upstreams.iter().any(|recorded| recorded == upstream)
    }

    /// Reports a late call, if `upstream` is recorded. Returns whether to refuse it.
    pub(super) fn report(&mut self, upstream: &str, command: Position) -> bool {
        if !self.records(upstream) {
            return false;
        }
        let is_refused =
            self.refused_from.is_some_and(|first| command >= first) && !self.detached.contains(&command);
        self.report_call(&format!("upstream {upstream}"), command, is_refused);
        is_refused
    }

    pub(super) fn report_call(&mut self, service: &str, command: Position, is_refused: bool) {
        let rest = if is_refused {
            format!("its handler had ended, so the call got status 409. {AWAIT_ADVICE}")
        } else {
            format!(
                "its response. The call was not recorded, so every replica and replay makes it again. Call before you \
                 respond, or within the handler of a route that is not detached, with app.deterministic.generator {}.",
                Capability::HandlerCalls.first_generator()
            )
        };
        self.warn(format!("The command at position {command} called {service} after {rest}"));
    }

    /// Reports a call that began in time, but had no response when its handler ended.
    pub(super) fn report_unawaited(&mut self, command: Position) {
        self.warn(format!(
            "The handler of the command at position {command} ended during a recorded call, so only some replicas may \
             get its response. {AWAIT_ADVICE}"
        ));
    }

    /// Keeps the first message, so that a busy route does not flood the log and the status.
    fn warn(&mut self, message: String) {
        let reported = self.trouble().map(|trouble| trouble.message);
        if reported.is_none() {
            tracing::warn!(reason = reason::LATE_CALL, "{message}");
        }
        self.last_report = Some((Instant::now(), reported.unwrap_or(message)));
    }

    pub(super) fn trouble(&self) -> Option<Trouble> {
        let (time, message) = self.last_report.as_ref()?;
        (time.elapsed() < WARNING_TIME)
            .then(|| Trouble { reason: reason::LATE_CALL.into(), message: message.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begin(late: &mut LateCalls, command: u64, span: CallSpan, is_detached: bool) {
        late.begin(
            Position(command),
            Recording { upstreams: &["llm".into()], span, is_detached, ..Recording::default() },
        );
    }

    #[tokio::test(start_paused = true)]
    async fn every_late_call_is_reported_for_a_while_and_only_that_of_a_tracked_handler_is_refused() {
        let mut late = LateCalls::default();
        begin(&mut late, 1, CallSpan::Response, false);
        begin(&mut late, 2, CallSpan::Handler, false);
        begin(&mut late, 3, CallSpan::Handler, true);
        for (command, is_refused) in [(1, false), (2, true), (3, false)] {
            assert!(!late.report("unrecorded", Position(command)));
            assert_eq!(late.trouble(), None);
            assert_eq!(late.report("llm", Position(command)), is_refused);
            assert!(
                late.trouble().unwrap().message.contains(&format!("position {command} called upstream llm"))
            );
            tokio::time::advance(WARNING_TIME).await;
        }
    }

    #[test]
    fn a_detached_command_that_is_forgotten_is_still_not_refused() {
        let mut late = LateCalls::default();
        for command in 0..=MAX_DETACHED as u64 {
            begin(&mut late, command, CallSpan::Handler, true);
        }
        assert_eq!((late.report("llm", Position(0)), late.detached.len()), (false, MAX_DETACHED));
    }
}
