//! Plans the Secret that holds the sidecar configuration. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use decree_crds::labels;
use decree_wire::document::local_api::TOKEN_FILE;
use decree_wire::shown::truncate;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::ResourceExt;

use super::action::{Action, Plan};
use super::rollout::RolloutPlan;
use super::snapshots::Locations;
use super::{code, level, skip};
use crate::controller::engine::log_backend::{LogBackend, LogPlan};
use crate::controller::engine::observed::{Fetched, agents};
use crate::kubernetes::pods::lasting_owners;
use crate::model::conditions::{Alert, Problem};
use crate::model::credentials::Data;
use crate::model::env_defaults::EnvDefaults;
use crate::model::spec::Engine;
use crate::model::{sidecar_config, sidecar_config::options};
use crate::resources;

pub(super) fn plan(
    engine: &Engine,
    fetched: &Fetched,
    backend: &dyn LogBackend,
    log: LogPlan,
    locations: &Locations<'_>,
    rollouts: &RolloutPlan,
    plan: &mut Plan,
) {
    let LogPlan { config, certified, epoch, ancestors, .. } = log;
    // Use the cluster UID recorded in the log, even while Kafka is unavailable.
    let origin = plan.topic.as_ref().and_then(|topic| topic.cluster.as_ref());
    let mut document =
        sidecar_config::render(&fetched.object, engine, origin.unwrap_or(&fetched.cluster), config);
    // The status gets this round's level only after the Secret, which would otherwise change again once the engine is ready.
    let of_topic = plan.topic.as_ref().and_then(|topic| topic.settings.as_ref());
    let found = level::known(plan.log.as_ref().and_then(|log| log.settings.as_ref()).or(of_topic), None);
    let level = level::of_configuration(fetched).max(found.unwrap_or(0).min(fetched.newest_level));
    sidecar_config::set_level(&mut document, level);
    let stored_skips = resources::secret::skips(&engine.name.name, fetched.secret.as_ref());
    let log = epoch.as_ref().map(|epoch| skip::Log { own: epoch, ancestors: &ancestors });
    document.skips = skip::plan(engine, fetched, &stored_skips, log, plan);
    let mut files = files(document.files().chain([&TOKEN_FILE.to_owned()]), fetched);
    let stored = fetched.stored_document().unwrap_or_default();
    document.unaffected_by_skips =
        skip::record_unaffected(engine, fetched, log, &document.skips, stored.unaffected_by_skips.clone());
    document.previous_buckets.clone_from(&locations.previous);
    document.rollouts.clone_from(&rollouts.classes);
    document.code_gates = code::configure(fetched, plan.code_gates.clone());
    document.state_sharing.extend(rollouts.resync.clone());
    document.retain_ms = document.retain_ms.or(locations.retain_ms);
    document.max_lag_ms = engine.max_lag.and_then(|lag| u64::try_from(lag.as_millis()).ok());
    files.extend(locations.files.clone());
    plan.alerts.extend(invalid_acceptance(fetched));
    let mut desired = match resources::secret::secret(engine, &document, &files) {
        Ok(desired) => desired,
        Err(error) => {
            let message = format!("Failed to render the sidecar configuration: {error}");
            plan.problems.push(Problem::needs_action("InvalidSpec", message));
            return;
        }
    };
    let certified = certified.map(|text| BTreeMap::from([(labels::CERTIFIED.to_owned(), text)]));
    desired.metadata.annotations = certified;
    let stored_owners =
        fetched.secret.as_ref().and_then(|secret| secret.metadata.owner_references.as_deref());
    let owners = desired.metadata.owner_references.get_or_insert_default();
    owners.extend(secret_owners(&fetched.pods));
    // Keep the existing order, as the API server does, so that the comparison below is stable.
    owners.sort_by_key(|owner| {
        stored_owners
            .and_then(|stored_owners| stored_owners.iter().position(|old| old.uid == owner.uid))
            .unwrap_or(usize::MAX)
    });
    match &fetched.secret {
        Some(existing) if !resources::belongs_to(&existing.metadata, &engine.name.name) => {
            plan.problems.push(Problem::needs_action("SecretConflict", conflict(&existing.name_any())));
        }
        Some(existing) if resources::is_up_to_date(&desired, existing) => {
            if agents(&fetched.pods)
                .any(|pod| pod.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Pending"))
            {
                plan.actions.extend(env_defaults(engine, fetched));
            }
        }
        Some(_) | None => {
            plan.actions.extend(env_defaults(engine, fetched));
            plan.actions.extend(api_token(engine, fetched));
            plan.actions.push(Action::ApplySecret(Box::new(desired)));
            // Agents are blocked until they see these changes, or go on with writes or events that should stop.
            let is_urgent = document.skips != stored_skips
                || document.accept_replay != stored.accept_replay
                || document.import != stored.import
                || document.read_only != stored.read_only
                || fetched.secret.is_some() && document.local_api != stored.local_api
                || fetched.secret.is_some() && document.code_gates != stored.code_gates
                || document.rollouts != stored.rollouts
                || document.state_sharing != stored.state_sharing
                || document.webhooks != stored.webhooks
                || backend.needs_refresh(&document, fetched.secret.as_ref());
            plan.actions.extend(is_urgent.then_some(Action::Hurry));
        }
    }
}

/// Writes the defaults for the variables of Node and Java classes. They are constant, so the operator never reads them.
/// It writes them before the configuration, without which no pod starts, and again while a pod is starting.
fn env_defaults(engine: &Engine, fetched: &Fetched) -> Vec<Action> {
    let hooks = fetched.object.spec.agents.iter().filter_map(|agent| agent.app.deterministic.as_ref());
    let needed: BTreeSet<_> = hooks.filter_map(|hook| EnvDefaults::of(hook.runtime.into())).collect();
    let write = |defaults| {
        let mut secret = resources::env_defaults::secret(engine, defaults);
        secret.metadata.owner_references.get_or_insert_default().extend(secret_owners(&fetched.pods));
        Action::ApplySecret(Box::new(secret))
    };
    needed.into_iter().map(write).collect()
}

/// Stores a token that the sidecars do not have yet. If this write fails, the next reconcile generates another.
fn api_token(engine: &Engine, fetched: &Fetched) -> Option<Action> {
    let token = fetched.credentials.files.get(TOKEN_FILE)?;
    let mounted = fetched.secret.as_ref().and_then(|secret| secret.data.as_ref()?.get(TOKEN_FILE));
    mounted
        .is_none_or(|mounted| mounted.0 != *token)
        .then(|| Action::ApplySecret(Box::new(resources::secret::api_token(engine, token))))
}

fn invalid_acceptance(fetched: &Fetched) -> Option<Alert> {
    let value = options::accepted_replay(&fetched.object)?.err()?;
    let message = format!(
        "The annotation {} has the value {:?}, which is not a log position. Use the position shown in the \
         AgentHalted condition.",
        labels::ACCEPT_REPLAY,
        truncate(value)
    );
    Some(Alert { reason: "AcceptRefused", message })
}

/// The files stored next to the sidecar configuration. A file whose source is unavailable keeps its previous
/// content.
fn files<'a>(names: impl Iterator<Item = &'a String>, fetched: &Fetched) -> Data {
    let written = fetched.secret.as_ref().and_then(|secret| secret.data.as_ref());
    let file = |name: &String| {
        let kept = || written?.get(name).map(|bytes| bytes.0.clone());
        Some((name.clone(), fetched.credentials.files.get(name).cloned().or_else(kept)?))
    };
    names.filter_map(file).collect()
}

/// Additional owners of the Secret. They keep it from being garbage collected, so that agents can restart
/// after their engine is deleted.
fn secret_owners(pods: &[Arc<Pod>]) -> Vec<OwnerReference> {
    lasting_owners(agents(pods))
}

fn conflict(name: &str) -> String {
    format!(
        "Secret {name} exists and does not belong to this engine, so it was not changed. Delete it, or recreate \
         the engine under a different name."
    )
}

#[cfg(test)]
mod tests {
    use decree_wire::document::{Document, FILE, Mode, Reads};
    use decree_wire::position::Position;
    use serde_json::json;

    use super::super::tests::{action_names, fetched, importing, provisioned};
    use super::*;
    use crate::model::spec::example;
    use crate::model::{feature_files, local_api};

    #[test]
    fn the_secret_has_the_headers_of_an_upstream() {
        let mut fetched = fetched(Some(Ok(provisioned())));
        let file = "upstream-llm-headers.json";
        let upstream = json!({"name": "llm", "url": "http://llm", "headers": {"secret": {"name": "key"}}});
        fetched.object.spec.upstreams = vec![serde_json::from_value(upstream).unwrap()];
        fetched.credentials.files.insert(file.into(), b"{}".into());
        let data =
            super::super::plan(&example(), &fetched).actions.into_iter().find_map(|action| match action {
                Action::ApplySecret(secret) => secret.data,
                _ => None,
            });
        let data = data.unwrap();
        assert_eq!(Document::read(&data[FILE].0).unwrap().upstream_headers["llm"], file);
        assert_eq!(data[file].0, b"{}");
    }

    #[test]
    fn a_node_class_gets_empty_defaults_before_its_configuration() {
        let mut fetched = fetched(Some(Ok(provisioned())));
        let agent = json!({"class": "opa", "app": {"port": 1, "deterministic": {"runtime": "Node"}}});
        fetched.object.spec.agents = vec![serde_json::from_value(agent).unwrap()];
        let plan = super::super::plan(&example(), &fetched);
        let [Action::ApplySecret(defaults), Action::ApplySecret(config), ..] = plan.actions.as_slice() else {
            panic!("{plan:?}")
        };
        assert_eq!(defaults.name_any(), format!("{}.env", config.name_any()));
        assert!(defaults.data.as_ref().unwrap()["NODE_OPTIONS"].0.is_empty());
        fetched.secret = Some(config.as_ref().clone());
        assert!(!action_names(&super::super::plan(&example(), &fetched)).contains(&"secret"));
    }

    #[test]
    fn java_classes_share_defaults_that_leave_node_options_alone() {
        let mut fetched = fetched(Some(Ok(provisioned())));
        let agent = |class| json!({"class": class, "app": {"port": 1, "deterministic": {"runtime": "Java"}}});
        fetched.object.spec.agents = serde_json::from_value(json!([agent("a"), agent("b")])).unwrap();
        let actions = env_defaults(&example(), &fetched);
        let [Action::ApplySecret(defaults)] = actions.as_slice() else { panic!("{actions:?}") };
        assert!(defaults.name_any().ends_with(".java-env"));
        let variables: Vec<_> = defaults.data.as_ref().unwrap().keys().collect();
        assert_eq!(variables, ["DECREE_ORIGINAL_JAVA_TOOL_OPTIONS", "JAVA_TOOL_OPTIONS"]);
    }

    #[test]
    fn the_local_api_token_is_kept_until_its_secret_is_deleted() {
        let mut fetched = fetched(Some(Ok(provisioned())));
        let mut written = |stored: Option<&[u8]>| {
            local_api::add_token(stored, &mut fetched.credentials.files);
            let plan = super::super::plan(&example(), &fetched);
            let [Action::ApplySecret(api), Action::ApplySecret(config), ..] = plan.actions.as_slice() else {
                assert!(!action_names(&plan).contains(&"secret"));
                return None;
            };
            let token = &api.data.as_ref().unwrap()["token"];
            let files = config.data.as_ref().unwrap();
            assert_eq!((api.name_any().as_str(), token), ("decree-policy.api", &files[TOKEN_FILE]));
            fetched.secret = Some(config.as_ref().clone());
            Some(token.0.clone())
        };
        let first = written(None).unwrap();
        assert_eq!(written(Some(first.as_slice())), None);
        assert_ne!(written(None).unwrap(), first);
        assert_eq!(written(Some(b"short".as_slice())).unwrap().len(), 32);
    }

    /// Stores the planned Secret, and returns whether the change is urgent.
    fn reconcile(fetched: &mut Fetched) -> bool {
        let plan = super::super::plan(&example(), fetched);
        let Some(Action::ApplySecret(secret)) = plan.actions.first() else { panic!("{plan:?}") };
        fetched.secret = Some(secret.as_ref().clone());
        action_names(&plan).contains(&"hurry")
    }

    #[test]
    fn the_secret_has_the_object_to_import_and_its_credentials() {
        let mut fetched = fetched(None);
        let secret = json!({"name": "s3"});
        let tls = json!({"caSecret": {"name": "s3"}});
        let import =
            json!({"firstPosition": 700, "s3": {"bucket": "b", "key": "a/k", "secret": secret, "tls": tls}});
        fetched.object.spec.import = Some(serde_json::from_value(import).unwrap());
        let data = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "key"), ("ca.crt", "-----BEGIN ")];
        let data: Data = data.map(|(key, value)| (key.to_owned(), value.as_bytes().to_vec())).into();
        let secrets = BTreeMap::from([("s3".to_owned(), Some(data))]);
        feature_files::resolve(&fetched.object.spec, &secrets, &mut fetched.credentials);
        reconcile(&mut fetched);

        let import = fetched.stored_document().unwrap().import.unwrap();
        let object = import.s3.unwrap();
        assert_eq!((import.first_position, object.location().as_str()), (Some(Position(700)), "s3://b/a/k"));
        let written = fetched.secret.unwrap().data.unwrap();
        let files: Vec<_> = object.files().filter(|file| written.contains_key(*file)).collect();
        assert_eq!(files, ["import-s3-access-key.json", "import-s3-ca.crt"]);
    }

    #[test]
    fn changes_of_import_and_read_only_are_urgent_but_those_of_retain_are_not() {
        let mut fetched = importing(None, fetched(None));
        reconcile(&mut fetched);
        let mut fetched = importing(Some(700), fetched);
        assert!(reconcile(&mut fetched));
        for read_only in [true, false] {
            fetched.object.spec.read_only = read_only;
            assert!(reconcile(&mut fetched));
            assert_eq!(fetched.stored_document().unwrap().read_only, read_only);
        }
        fetched.object.spec.snapshots =
            Some(serde_json::from_value(json!({"retain": "1h", "maxReplay": "2s"})).unwrap());
        assert!(!reconcile(&mut fetched));
        assert_eq!(fetched.stored_document().unwrap().retain_ms, Some(3_600_000));
        assert_eq!(fetched.stored_document().unwrap().max_replay_ms, Some(2000));
    }

    #[test]
    fn the_first_configuration_asks_for_acknowledged_reads_in_a_form_that_older_sidecars_ignore() {
        let mut fetched = fetched(None);
        reconcile(&mut fetched);
        let document = fetched.stored_document().unwrap();
        assert_eq!(document.level, 22);
        assert!(matches!(document.classes[0].mode, Mode::Replicate { reads: Reads::Local, .. }));
        assert_eq!(document.acknowledged_reads, ["opa"]);
    }

    #[test]
    fn the_sidecars_get_the_lag_limit() {
        let mut engine = example();
        let mut fetched = fetched(None);
        engine.max_lag = Some(std::time::Duration::from_secs(5));
        let plan = super::super::plan(&engine, &fetched);
        let Some(Action::ApplySecret(secret)) = plan.actions.first() else { panic!("{plan:?}") };
        fetched.secret = Some(secret.as_ref().clone());
        assert_eq!(fetched.stored_document().unwrap().max_lag_ms, Some(5000));
    }
}
