//! Serves the operator's recovery requests after a quorum loss: inspects the decisions topic, and restores the
//! next epoch's log from S3 or that topic.
//!
//! ```text
//!   request ─▶ restore into a staging store ─▶ mark complete ─▶ exit; the next start opens the restored log
//! ```

use std::time::Duration;

use decree_kafka::Guarantee;
use decree_wire::heartbeat::Trouble;
use decree_wire::member::{Found, Surveyed};
use decree_wire::position::Position;
use tokio::time::sleep;

use super::mirror;
use crate::agent::Agent;
use crate::backend::raft::archive;
use crate::backend::raft::member::LocalMember;
use crate::backend::raft::mirror::kafka::decisions::KafkaDecisions;
use crate::backend::raft::mirror::kafka::{Topic, epochs, restore};
use crate::backend::raft::recovery::restore::RestoreRequest;
use crate::backend::raft::storage::genesis::Genesis;
use crate::backend::raft::types::Member;
use crate::snapshot::Snapshots;
use crate::snapshot::catalog::Catalog;
use crate::snapshot::manifest::Lineage;

/// Delay between restore attempts.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Serves the latest request, canceling any earlier one. Runs until dropped.
pub(super) async fn serve_requests(agent: &Agent, member: &LocalMember) {
    let mut requests = member.restore_requests().subscribe();
    loop {
        let request = requests.borrow_and_update().clone();
        tokio::select! {
            biased;
            changed = requests.changed() => if changed.is_err() { return },
            () = serve_request(agent, member, request) => {}
        }
    }
}

/// Serves one request, then stays pending until the next request cancels it.
async fn serve_request(agent: &Agent, member: &LocalMember, request: Option<RestoreRequest>) {
    match request {
        None => {}
        Some(RestoreRequest::Find(topic)) => {
            let outcome = find(agent, &topic).await;
            member.restore_requests().finish_find(topic, outcome);
        }
        Some(RestoreRequest::Survey(genesis)) => {
            let outcome = survey(agent, &genesis).await;
            member.restore_requests().finish_survey(genesis, outcome);
        }
        Some(RestoreRequest::Restore(genesis, founder)) => {
            while let Err(message) = restore(agent, member, &genesis, &founder).await {
                tracing::warn!(detail = message, "cannot restore the group's log; retrying");
                member.set_wait_reason(Some(Trouble { reason: "Restoring".into(), message }));
                sleep(RETRY_DELAY).await;
            }
        }
    }
    std::future::pending().await
}

/// Inspects the topic named in the request, which the configuration may not list yet.
async fn find(agent: &Agent, topic: &str) -> Result<Found, String> {
    let state = agent.config_updates().borrow().clone();
    let config = state.current.clone().ok_or("this agent has no sidecar configuration yet")?;
    let connection = mirror::connection(agent, &state);
    let connection = connection.ok_or("this agent's configuration has no Kafka cluster yet")?;
    let topic = Topic { connection, name: topic.to_owned(), id: None };
    epochs::find(&topic, &config.engine, &config.cluster).await.map_err(|error| error.to_string())
}

async fn survey(agent: &Agent, genesis: &Genesis) -> Result<Surveyed, String> {
    decisions_topic(agent, genesis)?.survey().await.map_err(|error| error.to_string())
}

/// The decisions topic, provided that it is published exactly once.
fn decisions_topic(agent: &Agent, genesis: &Genesis) -> Result<KafkaDecisions, String> {
    let wanted = mirror::configured_topics(agent, &agent.config_updates().borrow(), genesis);
    match wanted.decisions {
        Some((topic, guarantee @ Guarantee::ExactlyOnce(_))) => {
            Ok(KafkaDecisions::new(topic, guarantee, genesis.clone()))
        }
        Some((_, Guarantee::AtLeastOnce)) => {
            Err("the group's spec.publish.guarantee is AtLeastOnce, which does not fence old leaders"
                .to_owned())
        }
        None => Err("this agent's configuration has no decisions topic yet".to_owned()),
    }
}

/// Restores the entries of earlier epochs and starts the next epoch with them.
async fn restore(
    agent: &Agent,
    member: &LocalMember,
    genesis: &Genesis,
    founder: &Member,
) -> Result<(), String> {
    let disk = member.disk();
    let snapshots = &agent.features().snapshots;
    let archived = Box::pin(archive::restore::restore(
        snapshots,
        disk.staging_dir(),
        disk.id(),
        genesis,
        founder.clone(),
    ))
    .await;
    match (archived, decisions_topic(agent, genesis)) {
        (Ok(true), _) => {}
        (_, Ok(topic)) => restore_from_topic(agent, member, &topic, genesis, founder).await?,
        (Err(error), Err(_)) => {
            return Err(format!("Cannot restore the group's log from the bucket: {error}."));
        }
        (Ok(false), Err(_)) if snapshots.s3().is_some() => {
            return Err("The log in the bucket lacks entries that the new incarnation starts with.".into());
        }
        (Ok(false), Err(why)) => return Err(why),
    }
    member.finish_restore().await.map_err(|error| error.to_string())
}

/// The position before which the snapshots in S3 replace the log that `genesis` inherits.
async fn covered_by_snapshots(snapshots: &Snapshots, genesis: &Genesis) -> Option<Position> {
    let lineage = Lineage { incarnation: genesis.incarnation.clone(), ancestors: genesis.ancestors.clone() };
    let catalog = Catalog::load(&*snapshots.s3()?.ok()?, lineage).await.ok()?;
    let settings = snapshots.settings()?;
    settings.purge_bound(&catalog.snapshots.iter().collect::<Vec<_>>(), settings.copies())
}

async fn restore_from_topic(
    agent: &Agent,
    member: &LocalMember,
    topic: &KafkaDecisions,
    genesis: &Genesis,
    founder: &Member,
) -> Result<(), String> {
    let start =
        Box::pin(covered_by_snapshots(&agent.features().snapshots, genesis)).await.unwrap_or_default();
    let report_progress = |at: Option<Position>, last: Position| {
        let at = at.map_or_else(|| "nothing read yet".to_owned(), |at| format!("at position {at}"));
        let message = format!("Restoring the group's log from Kafka up to position {last}: {at}.");
        member.set_wait_reason(Some(Trouble { reason: "Restoring".into(), message }));
    };
    let disk = member.disk();
    let fetched = restore::restore_from(
        start,
        topic,
        disk.staging_dir(),
        disk.id(),
        genesis,
        founder.clone(),
        report_progress,
    )
    .await;
    fetched.map_err(|error| error.to_string())
}
