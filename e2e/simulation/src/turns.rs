//! An application whose effect depends on every line and every error that its calls get.
//!
//! A turn asks a model for a plan, and then calls a tool and a ledger in parallel. Depending on the command, it leaves the
//! plan after its first line, and accepts or rejects a failure. Calls fail with a status, a broken connection or an error
//! event, exceed a time limit, or are cut by a sidecar that stops.
//!
//! **Every application that accepts a command has got the same from its calls, live or in a replay. A call that an
//! application has seen succeed never reaches the upstream again.**
//!
//! A turn that notices its cancellation still calls the tool, applies what it has got, and responds with 503. **Only the plan is
//! cut, no later call is made, and that response is the outcome.**

use std::sync::Arc;
use std::time::Duration;

use decree_sidecar::simulation::{CallError, RecordedUpstreams, StreamBody};
use decree_wire::position::Position;
use tokio::time::sleep;

use crate::process::Process;
use crate::scenario::UPSTREAM;
use crate::world::{Reply, TurnId, World};
use crate::{cancellations, streams, upstream};

const ERROR_EVENT: &str = "{\"error\": \"overloaded\"}\n";
/// The probability of each kind of failure.
const FAILURE_RATE: f64 = 0.08;

impl Reply {
    fn has_error_event(&self) -> bool {
        self.lines.last().is_some_and(|line| line == ERROR_EVENT)
    }

    fn has_succeeded(&self) -> bool {
        self.end == Some(Ok(true)) && !self.has_error_event()
    }

    pub(crate) fn is_canceled(&self) -> bool {
        self.end == Some(Err(CallError::Canceled))
    }

    /// The sidecar had no record for it.
    fn missing(&self) -> Option<&CallError> {
        let error = self.end.as_ref()?.as_ref().err()?;
        matches!(error, CallError::Trimmed | CallError::Other(_)).then_some(error)
    }
}

pub(crate) fn is_turn(world: &World, position: Position) -> bool {
    world.scenario.has_streams && position.0 % 5 == 2
}

/// One attempt at a command.
pub(crate) struct Turn<'a> {
    pub(crate) process: &'a Arc<Process>,
    pub(crate) upstreams: &'a RecordedUpstreams,
    pub(crate) id: TurnId,
}

impl Turn<'_> {
    /// Returns what the calls have got, or `None` if the application rejects the attempt.
    pub(crate) async fn run(&self) -> Option<Vec<Reply>> {
        let time_limit = async {
            if !self.process.world.lock().injects(0.03) {
                return std::future::pending().await;
            }
            sleep(Duration::from_millis(50)).await;
            self.process.world.lock().count("turns that exceed their time limit");
            self.upstreams.break_streams(self.id.1).await
        };
        let replies = tokio::select! {
            biased;
            replies = self.make_calls() => replies,
            never = time_limit => match never {},
            never = cancellations::interrupt(self.process, self.id.0, self.id.1) => match never {},
        };
        if replies.is_none() {
            let mut world = self.process.world.lock();
            world.count("turns rejected after a failed call");
            world.turns.rejected.insert(self.id);
        }
        replies
    }

    async fn make_calls(&self) -> Option<Vec<Reply>> {
        let variant = self.id.1.0 / 5 % 3;
        let leaves_plan = variant == 0;
        let needs_whole_plan = variant == 1;
        let plan = self.call("plan".into(), leaves_plan).await;
        if plan.missing().is_some() {
            return Some(vec![plan]);
        }
        if plan.is_canceled() {
            let tool = self.call("tool after the cut".into(), false).await;
            if !tool.is_canceled() && tool.end != Some(Err(CallError::Cut)) && tool.missing().is_none() {
                self.process
                    .world
                    .lock()
                    .fail(&format!("turn {:?} got {tool:?} after its cancellation", self.id));
            }
            return Some(vec![plan, tool]);
        }
        let step = plan.lines.first().filter(|_| !needs_whole_plan || plan.has_succeeded())?;
        let (tool, ledger) = tokio::join!(biased; self.call(format!("tool {step:?}"), false), self.call("ledger".into(), false));
        // The cut of a plan that was left would make a rejection final, which the model of the log cannot express.
        let must_accept =
            leaves_plan && self.has_cancellations() || tool.is_canceled() || ledger.is_canceled();
        (must_accept || tool.has_succeeded() || tool.missing().is_some()).then(|| vec![plan, tool, ledger])
    }

    fn has_cancellations(&self) -> bool {
        self.process.world.lock().scenario.has_cancellations
    }

    async fn call(&self, request: String, leaves_early: bool) -> Reply {
        let (class, position, rules) = self.id;
        let prompt = format!("{request} {rules}");
        let is_plan = request == "plan";
        let reads_to_end = self.has_cancellations();
        let key = (self.id, request);
        let upstream = respond(Arc::clone(self.process), key.clone());
        let mut reply = Reply { lines: Vec::new(), end: None };
        match self.upstreams.open(position, UPSTREAM, prompt.into(), is_plan && reads_to_end, upstream).await
        {
            Ok(mut stream) => {
                while let Some(line) = stream.next_line().await {
                    reply.lines.push(line);
                    if leaves_early {
                        self.process.world.lock().count("streams left early");
                        return reply;
                    }
                    // As the clients of models do.
                    if reply.has_error_event() && !reads_to_end {
                        self.process.world.lock().count("error events");
                        return reply;
                    }
                }
                reply.end = Some(stream.end().await);
            }
            Err(error) => reply.end = Some(Err(error)),
        }
        let mut world = self.process.world.lock();
        if reply.is_canceled() {
            let is_cut = !reply.lines.is_empty();
            world.count(if is_cut {
                "streams cut by a cancellation"
            } else {
                "calls refused after a cancellation"
            });
            if is_cut && !is_plan {
                world.fail(&format!("call {key:?} is not a model's, but was cut"));
            }
            if world.turns.rejected.contains(&self.id) {
                world.count("cancellations that end a retry");
            }
        } else if reply.has_succeeded() {
            world.turns.succeeded.insert(key);
        } else if let Some(error) = reply.missing()
            && !upstream::may_lack_record(&mut world, class, position, error)
        {
            world.fail(&format!("call {key:?} got {error:?}"));
        }
        reply
    }
}

/// The upstream's side of a call. Each response begins with a line of its own.
async fn respond(process: Arc<Process>, call: (TurnId, String)) -> Result<Box<dyn StreamBody>, u16> {
    let mut world = process.world.lock();
    if world.turns.succeeded.contains(&call) {
        world.fail(&format!("call {call:?} reached the upstream after it had succeeded"));
    }
    if world.injects(2.0 * FAILURE_RATE) {
        return Err(503);
    }
    // The plan often outlasts the other calls.
    let length = world.rng.usize(..if call.1 == "plan" { 20 } else { 2 });
    let mut text = format!("{}\n{}", world.rng.u32(..), "token\n".repeat(length));
    let breaks = world.injects(FAILURE_RATE);
    if !breaks && world.injects(FAILURE_RATE) {
        text.push_str(ERROR_EVENT);
    }
    Ok(streams::send(&process, text, breaks))
}

/// Call it when an application has applied the command.
pub(crate) fn check_effect(world: &mut World, id: TurnId, replies: Vec<Reply>) {
    if replies.iter().any(|reply| reply.missing().is_some()) {
        return;
    }
    world.count("turns applied");
    let first = world.turns.effects.entry(id).or_insert_with(|| replies.clone());
    if *first != replies {
        let message = format!("turn {id:?} was applied with {replies:?}, and earlier with {first:?}");
        world.fail(&message);
    }
}
