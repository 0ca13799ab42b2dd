//! Executes the actions of the Pulsar backend.

use std::time::Instant;

use decree_crds::engine::status::TopicStatus;
use decree_pulsar::Connection;
use decree_wire::position::EngineName;

use crate::backend::log::Error;
use crate::backend::pulsar::Cluster;
use crate::controller::cache::engines::EngineCache;
use crate::controller::engine::apply::applied::Applied;
use crate::controller::engine::plan::action::Action;
use crate::model::spec::Pulsar;

pub(super) async fn execute(
    engine: &EngineName,
    pulsar: &Pulsar,
    connection: &Connection,
    action: &Action,
    cache: &EngineCache,
    applied: &mut Applied,
) -> Result<(), Error> {
    let cluster = Cluster::new(connection, &pulsar.admin_url).await?;
    let log = &pulsar.topic;
    match action {
        Action::ProvisionPulsarTopic(name, retention) => {
            let existed = cluster.topic(name).await?.is_some();
            cluster.provision(name, *retention).await?;
            if existed {
                // Policies take effect asynchronously, so checking at once could loop.
                cache.schedule_recheck(engine, Instant::now());
                return Ok(());
            }
        }
        Action::StartPulsarLog => {
            let id = cluster.start_log(log).await?;
            applied.told.push(("TopicCreated", format!("Started the log in topic {log} with ID {id}.")));
            applied.made =
                Some(TopicStatus { name: log.clone(), id, created: true, ..TopicStatus::default() });
        }
        Action::AppendSettings(settings) => {
            // Record this first: the append may succeed even if the call fails, so the log must be rescanned.
            cache.record_append_attempt(engine);
            cluster.append_settings(log, settings).await?;
            applied.told.push(("SettingsAppended", format!("Appended a settings entry to topic {log}.")));
        }
        Action::ReadSettings { id, from } => {
            cache.advance_settings_scan(engine, id, cluster.scan(log, id, *from).await?)
        }
        _ => return Ok(()), // not a Pulsar action
    }
    applied.look_again = true;
    Ok(())
}
