//! The bucket of the snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use decree_sidecar::simulation::{Bucket, StoredSnapshot};

use crate::process::Process;
use crate::scenario::CLASSES;
use crate::shared_states::SharingStep;
use crate::world::World;

/// One sidecar's connection to the bucket.
#[derive(Debug)]
pub(crate) struct Connection(pub(crate) Arc<Process>);

impl Connection {
    fn request<T>(&self, handle: impl FnOnce(&mut World) -> T) -> Result<T, String> {
        let mut world = self.0.world.lock();
        if world.is_bucket_down { Err("the bucket is down".into()) } else { Ok(handle(&mut world)) }
    }
}

#[async_trait]
impl Bucket for Connection {
    async fn list(&self) -> Result<BTreeMap<String, u64>, String> {
        self.0.delay().await;
        self.request(|world| {
            world.objects.iter().map(|(name, bytes)| (name.clone(), bytes.len() as u64)).collect()
        })
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, String> {
        self.0.delay().await;
        self.request(|world| world.objects.get(name).cloned())
    }

    async fn set(&self, name: &str, content: Option<Bytes>) -> Result<(), String> {
        self.0.perform("crashes at a bucket write", || self.request(|world| set(world, name, content))).await
    }
}

fn set(world: &mut World, name: &str, content: Option<Bytes>) {
    let Some(content) = content else {
        world.has_lost_data = true;
        return drop(world.objects.remove(name));
    };
    if let Some(snapshot) = StoredSnapshot::read(name, &content) {
        world.count("snapshots stored");
        note_provider(world, &snapshot);
        let attempt = world.releases.attempts.get(&snapshot.position);
        if name.contains(".origin-") {
            world.shared.steps.push((SharingStep::OriginSnapshot, snapshot.agent.clone()));
        } else if attempt.is_some_and(|attempt| attempt.chosen.as_ref() == Some(&snapshot.agent)) {
            world.shared.steps.push((SharingStep::ResyncSnapshot, snapshot.agent.clone()));
        }
        world.snapshots.push(snapshot);
    }
    world.objects.insert(name.into(), content);
}

/// Excuses the snapshot of an application that has lost its state, unless the class had the means to refuse it: a
/// state check, and the vote of an intact agent that the provider has seen.
fn note_provider(world: &mut World, snapshot: &StoredSnapshot) {
    let Some(class) = CLASSES.iter().position(|name| *name == snapshot.class) else { return };
    let votes = world.votes.iter().filter(|vote| vote.round == snapshot.position);
    let is_damaged = votes.clone().any(|vote| vote.agent == snapshot.agent && vote.has_lost_state);
    let was_contested =
        votes.take_while(|vote| vote.agent != snapshot.agent).any(|vote| !vote.has_lost_state);
    let was_refusable = was_contested && world.scenario.classes[class].has_state_check;
    // The vote of a handover precedes the export, so only a state check shows a loss between them.
    let is_handed_over = world.damaged_pods.contains(&snapshot.agent)
        && world.releases.attempts.values().any(|attempt| {
            attempt.stops.get(&snapshot.agent) == Some(&snapshot.position)
                && (attempt.voters == 1 || !world.scenario.classes[class].has_state_check)
        });
    if is_damaged && !was_refusable || is_handed_over {
        tracing::info!(position = %snapshot.position, "the snapshot is undetectably wrong");
        world.damage[class].has_undetectable_snapshot = true;
    }
}
