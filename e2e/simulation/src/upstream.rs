//! A model that answers at random. It checks that every replica and replay gets one answer for each call.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decree_sidecar::simulation::{self, CallError, RecordedUpstreams};
use decree_wire::position::Position;

use crate::process::Process;
use crate::scenario::{ClassId, ROLLING, UPSTREAM};
use crate::streams;
use crate::world::{Attempt, CallId, World};

/// The request that fails during an outage. The others show that a retry does not repeat what has succeeded.
const FRAGILE: &str = "b";

/// Makes the calls of the command at `position`: none, or two different ones in parallel and the first one again.
/// Returns `false` if the upstream was down.
pub(crate) async fn consult(
    process: &Arc<Process>,
    upstreams: &RecordedUpstreams,
    class: ClassId,
    position: Position,
    rules: u64,
) -> bool {
    let call = |number, request| call(process, upstreams, (class, position, number, rules), request);
    !position.0.is_multiple_of(5)
        || tokio::join!(biased; call(0, "a"), call(1, FRAGILE)) == (true, true) && call(2, "a").await
}

/// Whether `build` was fixed to go on after a failed call. If another revision has replayed the command and closed its calls,
/// the failure is never repeated, so the original build halts there.
pub(crate) fn accepts_failure(world: &World, class: ClassId, position: Position, build: usize) -> bool {
    is_contested(world, class, position)
        && world.fixes.get(&(class, position)).is_some_and(|first| build >= *first)
}

/// A revision with other requests may have replayed the command. The calls of either one close the other's.
fn is_contested(world: &World, class: ClassId, position: Position) -> bool {
    class == ROLLING && world.releases.replays_of(position).any(Attempt::changes_rules)
}

/// Whether a call of the command at `position` may get `error` in place of a recorded response.
pub(crate) fn may_lack_record(
    world: &mut World,
    class: ClassId,
    position: Position,
    error: &CallError,
) -> bool {
    // The agent has fallen behind the log's start, and rebuilds its application.
    let is_trimmed = *error == CallError::Trimmed && world.log_start > Position(0);
    // An agent whose configuration is stale can deliver a command that the others never received.
    if is_trimmed || world.models[class].skipped().contains(&position) {
        return true;
    }
    let is_contested = is_contested(world, class, position);
    if is_contested {
        world.count("calls closed by another revision");
    }
    is_contested
}

async fn call(process: &Arc<Process>, upstreams: &RecordedUpstreams, id: CallId, request: &str) -> bool {
    let upstream = async {
        let (status, answer, millis) = {
            let mut world = process.world.lock();
            world.count("upstream calls");
            if world.answers.contains_key(&id) {
                world.fail(&format!("call {id:?} reached the upstream after a replica had its response"));
            }
            if request == FRAGILE && simulation::now() < world.upstream_outage_end {
                let failures = world.failed_calls.entry((id.0, id.1)).or_default();
                *failures += 1;
                if *failures == world.scenario.classes[id.0].max_attempts + 1 {
                    world.count("outages beyond maxAttempts");
                }
                if world.rng.u8(..3) == 0 { (504, 0, 2000) } else { (503, 0, 0) }
            } else {
                (200, world.rng.u64(..), if world.injects(0.02) { 8000 } else { world.rng.u64(..50) })
            }
        };
        tokio::time::sleep(Duration::from_millis(millis)).await;
        process
            .perform("crashes at an upstream call", || {
                (status, Bytes::copy_from_slice(&u64::to_be_bytes(answer)))
            })
            .await
    };
    let prompt = format!("{request} {}", id.3);
    let is_streamed = request == FRAGILE && process.world.lock().scenario.has_streams;
    let response = if is_streamed {
        let upstream = async {
            match upstream.await {
                (200, _) => Ok(streams::start(process)),
                (status, _) => Err(status),
            }
        };
        let mut lines = Vec::new();
        let status =
            upstreams.stream(id.1, UPSTREAM, prompt.as_bytes(), upstream, |line| lines.push(line)).await;
        if let Ok(status) = status {
            streams::check(&mut process.world.lock(), &lines, status == 200);
        }
        status.map(|status| (status, lines.concat().into()))
    } else {
        upstreams.call(id.1, UPSTREAM, prompt.as_bytes(), upstream).await
    };
    let mut world = process.world.lock();
    match response {
        Ok((500.., _)) => return false,
        Ok((_, answer)) if *world.answers.entry(id).or_insert_with(|| answer.clone()) == answer => {
            world.count("recorded responses");
        }
        Err(error) if may_lack_record(&mut world, id.0, id.1, &error) => {}
        other => world.fail(&format!("call {id:?} got {other:?}, which is not its first answer")),
    }
    true
}
