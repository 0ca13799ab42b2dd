//! The bucket of the snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use decree_sidecar::simulation::{Bucket, StoredSnapshot};

use crate::process::Process;
use crate::shared_states::SharingStep;
use crate::world::World;
use crate::{disputes, missing_writes};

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
        tracing::info!(name, "the snapshot is stored");
        let attempt = world.releases.attempts.get(&snapshot.position);
        if attempt.is_some_and(|attempt| attempt.chosen.as_ref() == Some(&snapshot.agent)) {
            world.shared.steps.push((SharingStep::ResyncSnapshot, snapshot.agent.clone()));
        } else if name.contains(".origin-") {
            world.shared.steps.push((SharingStep::OriginSnapshot, snapshot.agent.clone()));
        } else {
            missing_writes::check_snapshot(world, &snapshot);
            disputes::check_snapshot(world, &snapshot);
        }
        world.snapshots.push(snapshot);
    }
    world.objects.insert(name.into(), content);
}
