//! Keeps the parts of the member's report that depend on the configuration up to date.

use std::time::Duration;

use tokio::time::sleep;

#[cfg(feature = "kafka")]
use super::mirror::check_topics;
#[cfg(not(feature = "kafka"))]
use super::without_kafka::check_topics;
use crate::agent::Agent;
use crate::backend::raft::member::LocalMember;
use crate::snapshot::store::Store;

/// Delay before a failed access check is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Sets what the member reports until [`run`] has started.
pub(super) fn prepare(agent: &Agent, member: &LocalMember) {
    member.set_skips(agent.features().document().skip_record());
    if agent.pod().is_voter {
        member.set_cannot_lead(Some("it has not checked its access to the bucket and the topics yet".into()));
    }
}

/// Runs until dropped.
pub(super) async fn run(agent: Agent, member: LocalMember) {
    tokio::join!(report_skips(&agent, &member), report_access(&agent, &member));
    std::future::pending().await
}

async fn report_skips(agent: &Agent, member: &LocalMember) {
    let mut configs = agent.config_updates();
    configs.mark_changed();
    while configs.changed().await.is_ok() {
        member.set_skips(agent.features().document().skip_record());
    }
}

/// A leader archives, ingests and publishes the log. A dedicated voter may lack the identity or the network access of the
/// application's pods, so it checks them for each configuration until it succeeds.
async fn report_access(agent: &Agent, member: &LocalMember) {
    if !agent.pod().is_voter {
        return;
    }
    let mut configs = agent.config_updates();
    loop {
        configs.mark_unchanged();
        while let Err(why) = Box::pin(check_access(agent)).await {
            tracing::warn!(why, "this voter could not act as the leader");
            member.set_cannot_lead(Some(why));
            sleep(RETRY_DELAY).await;
        }
        member.set_cannot_lead(None);
        if configs.changed().await.is_err() {
            return;
        }
    }
}

async fn check_access(agent: &Agent) -> Result<(), String> {
    check_bucket(agent).await.map_err(|error| format!("it cannot use the bucket: {error}"))?;
    check_topics(agent).await.map_err(|error| format!("it cannot use the group's topics: {error}"))
}

async fn check_bucket(agent: &Agent) -> Result<(), String> {
    let document = agent.features().document();
    if !document.features.snapshots.as_ref().is_some_and(|snapshots| snapshots.has_bucket()) {
        return Ok(());
    }
    let opened = agent.features().snapshots.s3().ok_or("it is not open yet")?;
    let checked = async {
        let bucket = opened?;
        // This writes a test object.
        bucket.enforces_conditions().await?;
        bucket.list().await
    };
    checked.await.map(drop).map_err(|error| error.to_string())
}
