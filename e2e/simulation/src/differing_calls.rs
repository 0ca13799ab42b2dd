//! Applications whose calls differ among pods, as with a request that holds the pod's name.
//!
//! A command reserves and looks something up in parallel, and then pays, whatever it has got. Only the lookup is the same in
//! every pod.
//!
//! **All calls of a command that reach the upstream are those of one kind of pod, and all pods get the same responses.**

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decree_sidecar::simulation::RecordedUpstreams;
use decree_wire::position::Position;

use crate::process::Process;
use crate::scenario::{ClassId, UPSTREAM};

pub(crate) async fn make(
    process: &Arc<Process>,
    upstreams: &RecordedUpstreams,
    class: ClassId,
    position: Position,
) {
    if !process.world.lock().scenario.has_differing_calls || position.0 % 10 != 3 {
        return;
    }
    let kind = *process.kind.get_or_init(|| process.world.lock().rng.u8(..2));
    let call = |name, kind| call(process, upstreams, (class, position), name, kind);
    tokio::join!(biased; call("reserve", Some(kind)), call("look up", None));
    call("pay", Some(kind)).await;
}

async fn call(
    process: &Arc<Process>,
    upstreams: &RecordedUpstreams,
    command: (ClassId, Position),
    name: &str,
    kind: Option<u8>,
) {
    let request = format!("{name} {kind:?}");
    let upstream = async {
        let (answer, millis) = {
            let mut world = process.world.lock();
            if let Some(kind) = kind
                && *world.differing_calls.kinds.entry(command).or_insert(kind) != kind
            {
                world.fail(&format!("the differing calls of two pods reached the upstream for {command:?}"));
            }
            (world.rng.u64(..), world.rng.u64(..400))
        };
        tokio::time::sleep(Duration::from_millis(millis)).await;
        process.perform("crashes at an upstream call", || Bytes::copy_from_slice(&answer.to_be_bytes())).await
    };
    let result = upstreams.call_exclusively(command.1, UPSTREAM, request.as_bytes(), upstream).await;
    let mut world = process.world.lock();
    let Ok(answer) = result else { return world.count("differing calls refused") };
    if *world.differing_calls.answers.entry((command.0, command.1, request)).or_insert(answer.clone())
        != answer
    {
        world.fail(&format!("two pods got different responses to {name} for {command:?}"));
    }
    world.count("responses to calls that may differ");
}
