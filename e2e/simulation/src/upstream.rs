//! A model that answers at random. It checks that every replica and replay gets one answer for each call.

use std::time::Duration;

use bytes::Bytes;
use decree_sidecar::simulation::{CallError, RecordedUpstreams};
use decree_wire::position::Position;

use crate::process::Process;
use crate::scenario::{ClassId, UPSTREAM};

/// Makes the calls of the command at `position`: none, or two different ones in parallel and the first one again.
pub(crate) async fn consult(
    process: &Process,
    upstreams: &RecordedUpstreams,
    class: ClassId,
    position: Position,
) {
    if position.0.is_multiple_of(5) {
        let call = |number, request| call(process, upstreams, (class, position, number), request);
        tokio::join!(biased; call(0, "a"), call(1, "b"));
        call(2, "a").await;
    }
}

async fn call(process: &Process, upstreams: &RecordedUpstreams, id: (ClassId, Position, u8), request: &str) {
    let upstream = async {
        let (answer, millis) = {
            let mut world = process.world.lock();
            world.count("upstream calls");
            if world.answers.contains_key(&id) {
                world.fail(&format!("call {id:?} reached the upstream after a replica had its response"));
            }
            (world.rng.u64(..), if world.injects(0.02) { 8000 } else { world.rng.u64(..50) })
        };
        tokio::time::sleep(Duration::from_millis(millis)).await;
        process.perform("crashes at an upstream call", || Bytes::copy_from_slice(&answer.to_be_bytes())).await
    };
    let response = upstreams.call(UPSTREAM, request.as_bytes(), upstream).await;
    let mut world = process.world.lock();
    match response {
        Ok(answer) if *world.answers.entry(id).or_insert_with(|| answer.clone()) == answer => {
            world.count("recorded responses");
        }
        Err(CallError::Trimmed) => {}
        // An agent whose configuration is stale can deliver a command that the others never received.
        Err(_) if world.model.skipped().contains(&id.1) => {}
        other => world.fail(&format!("call {id:?} got {other:?}, which is not its first answer")),
    }
}
