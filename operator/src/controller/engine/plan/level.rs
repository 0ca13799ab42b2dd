//! Decides the protocol level in the log's settings, and reports the pods that block an increase. No I/O.

mod request;

use decree_crds::DecisionEngine;
use decree_crds::engine::agents::Agent;
use decree_crds::engine::status::SettingsStatus;
use decree_wire::PROTOCOL_LEVEL;
use decree_wire::document::snapshots::Provider;
use decree_wire::heartbeat::{Heartbeat, reason};
use decree_wire::hook::{
    Capability, GENERATOR_4_LEVEL, GENERATOR_5_LEVEL, GENERATOR_6_LEVEL, GENERATOR_7_LEVEL,
};
use decree_wire::schedule::INTERVAL_LEVEL;
use decree_wire::settings::{
    ATTRIBUTES_LEVEL, BASE_LEVEL, BLOCKS_LEVEL, CLASSES_LEVEL, CLOUDS_LEVEL, CONCURRENCY_LEVEL,
    ClassSettings, DETERMINISTIC_LEVEL, EVENT_CONTROLS_LEVEL, EVENTS_LEVEL, FIELD_ORDER_LEVEL,
    HANDOVER_LEVEL, HIGH_CONCURRENCY_LEVEL, IMPORT_LEVEL, INDEXES_LEVEL, NORMALIZED_CALLS_LEVEL,
    ORIGIN_LEVEL, PACING_LEVEL, READ_ONLY_LEVEL, RECLAIM_LEVEL, RECORDING_LEVEL, REFUSALS_LEVEL,
    RESYNC_LEVEL, ROUTES_LEVEL, RULES_LEVEL, SCHEDULES_LEVEL, SCRIPTS_LEVEL, SNAPSHOT_LEVEL, SPELLINGS_LEVEL,
    STATE_IGNORE_LEVEL, STREAMED_CALLS_LEVEL, SUBSCRIPTIONS_LEVEL, Settings, TOTALS_LEVEL,
};

use super::{generator, read_only, resync};
use crate::admission::inject::metadata::Status;
use crate::controller::cache::engines::SettingsScan;
use crate::controller::engine::observed::{self, Fetched};
use crate::kubernetes::pods;
use crate::model::conditions::Alert;
use crate::model::sidecar_config::options::await_first_pods;
use crate::model::spec::Engine;
use crate::remediation::outdated;

const KEYS_WARNING: &str =
    "Level 19 lets more commands overlap, so first check that the application treats their keys as distinct.";

/// The highest level known to be in the log. The scan is consulted too, because a recreated engine has lost
/// its status.
pub(super) fn known(recorded: Option<&SettingsStatus>, scan: Option<&SettingsScan>) -> Option<u32> {
    let recorded = recorded.and_then(|settings| u32::try_from(settings.level?).ok());
    recorded.max(scan.and_then(|scan| scan.last.as_ref()?.1.level))
}

/// The level that the status records for the log.
pub(super) fn recorded(object: &DecisionEngine) -> Option<u32> {
    let status = object.status.as_ref()?;
    let of_topic = status.topic.as_ref().and_then(|topic| topic.settings.as_ref());
    let of_group = status.log.as_ref().and_then(|log| log.settings.as_ref());
    known(of_group.or(of_topic), None)
}

/// The first settings entry of a new log. It has the newest level that the sidecars support. If that is unknown, it has
/// the level that the spec needs, unless an agent is known not to support that. It is never read-only.
pub(crate) fn first_settings(engine: &Engine, fetched: &Fetched) -> Box<Settings> {
    let is_supported = |level: &u32| heartbeats(fetched).all(|heartbeat| heartbeat.level >= *level);
    let needed = [
        newest_supported(fetched),
        generator::newest_level(fetched),
        request::level(&fetched.object).ok().flatten().filter(|level| *level > BASE_LEVEL),
        routes_calls(engine).then_some(ROUTES_LEVEL),
        streams_calls(engine).then_some(STREAMED_CALLS_LEVEL),
        has_high_concurrency(engine).then_some(HIGH_CONCURRENCY_LEVEL),
        stores_outside_s3(engine).then_some(CLOUDS_LEVEL),
        excludes_paths(engine).then_some(BLOCKS_LEVEL),
        opts_in_to(engine, Capability::ChildSeeds).then_some(GENERATOR_7_LEVEL),
        opts_in_to(engine, Capability::HandlerCalls).then_some(GENERATOR_6_LEVEL),
        opts_in_to(engine, Capability::Handlers).then_some(GENERATOR_5_LEVEL),
        opts_in_to(engine, Capability::StableValues).then_some(GENERATOR_4_LEVEL),
        has_subscriptions(engine).then_some(EVENT_CONTROLS_LEVEL),
        filters_paths(engine).then_some(SPELLINGS_LEVEL),
        has_subscriptions(engine).then_some(SUBSCRIPTIONS_LEVEL),
        has_filters(engine).then_some(CLASSES_LEVEL),
        has_keys(engine).then_some(CONCURRENCY_LEVEL),
        hands_over(engine).then_some(HANDOVER_LEVEL),
        ignores_state(engine).then_some(STATE_IGNORE_LEVEL),
        (has_default_image(fetched) && has_batches_or_events(engine)).then_some(ATTRIBUTES_LEVEL),
        records_calls(engine).then_some(RECORDING_LEVEL),
        has_schedules(engine).then_some(SCHEDULES_LEVEL),
        uses_deterministic_level(engine).then_some(DETERMINISTIC_LEVEL),
        engine.features.events.as_ref().map(|_| EVENTS_LEVEL),
        uses_rules_level(engine).then_some(RULES_LEVEL),
    ];
    // An older sidecar cannot even read the configuration of an engine that imports, or that has `startAt: Now`. Settings without the subscriptions
    // would discard their imported backlog.
    let import_level = if has_subscriptions(engine) { SUBSCRIPTIONS_LEVEL } else { IMPORT_LEVEL };
    let required = fetched.object.spec.import.as_ref().map(|_| import_level);
    let required = required.max(starts_now(engine).then_some(CLASSES_LEVEL));
    // No later entry could make the pods share their first start.
    let shares_first_start = fetched.object.spec.agents.iter().any(Agent::shares_first_start);
    let required = required.max(shares_first_start.then_some(ORIGIN_LEVEL));
    let level = required.max(needed.into_iter().flatten().filter(is_supported).max());
    let mut settings = read_only::writable(engine.settings_at(&fetched.cluster, level));
    await_first_pods(&fetched.object.spec, &mut settings);
    generator::inherit(&mut settings, &fetched.object, |_| None);
    Box::new(await_hooks(settings, fetched, None))
}

/// The engine's own image may be an older release.
pub(super) fn has_default_image(fetched: &Fetched) -> bool {
    fetched.object.spec.sidecar.image.as_deref().is_none_or(str::is_empty)
}

/// The newest level that a new log's sidecars support. `None` if that is unknown, or below [`FIELD_ORDER_LEVEL`]: there,
/// a level that the spec does not need would pass for that of an import.
fn newest_supported(fetched: &Fetched) -> Option<u32> {
    let reported = heartbeats(fetched).map(|heartbeat| heartbeat.level).min();
    let mut injections = observed::agents(&fetched.pods).filter_map(Status::of);
    let level = if injections.any(|status| status.operator != outdated::BUILD) {
        // Another release injected a pod, which may not have reported yet.
        let assumed = outdated::level(&fetched.view, &fetched.pods).max(FIELD_ORDER_LEVEL);
        reported.map_or(assumed, |reported| reported.min(assumed))
    } else {
        reported.unwrap_or(PROTOCOL_LEVEL).min(PROTOCOL_LEVEL)
    };
    (has_default_image(fetched) && level >= FIELD_ORDER_LEVEL).then_some(level)
}

/// Postpones `deterministic` for each class that still has a pod without the hook, because that pod would stop at the
/// next command. It stays on wherever the `effective` settings have it.
pub(super) fn await_hooks(mut wanted: Settings, fetched: &Fetched, effective: Option<&Settings>) -> Settings {
    for (name, class) in &mut wanted.classes {
        let before = effective.and_then(|settings| settings.classes.get(name));
        let is_on = before.is_some_and(|class| class.extensions.deterministic.is_some());
        if class.extensions.deterministic.is_some() && !is_on && outdated::lacks_hook(&fetched.pods, name) {
            class.extensions.deterministic = None;
        }
    }
    wanted
}

fn uses_deterministic_level(engine: &Engine) -> bool {
    engine
        .classes
        .iter()
        .any(|class| !class.settings.clone().at_level(DETERMINISTIC_LEVEL).extensions.is_empty())
}

/// Whether a class names a generator with this capability.
fn opts_in_to(engine: &Engine, capability: Capability) -> bool {
    let mut hooks =
        engine.classes.iter().filter_map(|class| class.settings.extensions.deterministic.as_ref());
    hooks.any(|hook| capability.is_in(hook.generator))
}

fn has_batches_or_events(engine: &Engine) -> bool {
    engine.features.events.is_some() || engine.classes.iter().any(|class| class.batch.is_some())
}

fn records_calls(engine: &Engine) -> bool {
    engine.classes.iter().any(|class| !class.settings.extensions.recorded.is_empty())
}

fn routes_calls(engine: &Engine) -> bool {
    engine.classes.iter().any(|class| !class.settings.extensions.routed.is_empty())
}

fn streams_calls(engine: &Engine) -> bool {
    engine.classes.iter().any(|class| !class.settings.extensions.streamed.is_empty())
}

/// The level keeps out older sidecars, whose operator would move the snapshots to the pods' volumes.
fn stores_outside_s3(engine: &Engine) -> bool {
    let bucket = engine.features.snapshots.as_ref().and_then(|snapshots| snapshots.s3.as_ref());
    bucket.is_some_and(|bucket| bucket.provider() != Provider::S3)
}

fn ignores_state(engine: &Engine) -> bool {
    engine.classes.iter().any(|class| !class.settings.extensions.state_ignore.is_empty())
}

fn excludes_paths(engine: &Engine) -> bool {
    engine.classes.iter().any(|class| !class.settings.extensions.snapshot_exclude.is_empty())
}

fn hands_over(engine: &Engine) -> bool {
    engine.classes.iter().any(|class| class.settings.extensions.handover)
}

fn has_keys(engine: &Engine) -> bool {
    engine.classes.iter().any(|class| class.settings.extensions.concurrency.is_some())
}

fn has_high_concurrency(engine: &Engine) -> bool {
    let mut keyed = engine.classes.iter().filter_map(|class| class.settings.extensions.concurrency.as_ref());
    keyed.any(|concurrency| concurrency.extra() > 0)
}

fn has_subscriptions(engine: &Engine) -> bool {
    engine.classes.iter().any(|class| !class.settings.extensions.subscriptions.is_empty())
}

fn has_filters(engine: &Engine) -> bool {
    engine.classes.iter().any(|class| class.settings.extensions.receive.is_some())
}

fn filters_paths(engine: &Engine) -> bool {
    let mut filters = engine.classes.iter().filter_map(|class| class.settings.extensions.receive.as_ref());
    filters.any(|receive| !receive.rules.is_empty())
}

fn starts_now(engine: &Engine) -> bool {
    engine.classes.iter().any(|class| class.settings.extensions.starts_now)
}

/// Whether settings at `level` would add a class without its `startAt: Now`, which no later entry could correct.
pub(super) fn would_lose_start(engine: &Engine, level: Option<u32>) -> bool {
    starts_now(engine) && level < Some(CLASSES_LEVEL)
}

fn has_schedules(engine: &Engine) -> bool {
    !engine.engine_settings().schedules.is_empty()
}

/// Names the sidecars that cannot fire the engine's `@every` schedules.
fn pending_intervals(engine: &Engine, fetched: &Fetched) -> Option<String> {
    engine.engine_settings().schedules.values().find(|schedule| schedule.timetable.is_interval())?;
    let behind = outdated::below_level(&fetched.view, &fetched.pods, INTERVAL_LEVEL);
    (!behind.is_empty()).then(|| {
        let behind = pods::format_names(behind);
        format!("Only sidecars at protocol level {INTERVAL_LEVEL} fire @every. Waiting for {behind}.")
    })
}

/// Names the sidecars that reject a configuration with JWTs or a restricted local API, and so keep their previous one.
fn pending_restriction(fetched: &Fetched) -> Option<String> {
    const ACCESS_LEVEL: u32 = 15;
    let behind = outdated::below_level(&fetched.view, &fetched.pods, ACCESS_LEVEL);
    let spec = &fetched.object.spec;
    let mut checks = spec.agents.iter().filter_map(|agent| agent.replicate.as_ref()?.authorize.as_ref());
    let effect = match (spec.restrict_local_api, checks.any(|authorize| authorize.jwt.is_some())) {
        (true, true) => "The local API stays open and authorize.jwt is not enforced",
        (true, false) => "The local API stays open",
        (false, true) => "Sidecars do not enforce authorize.jwt",
        (false, false) => return None,
    };
    (!behind.is_empty()).then(|| {
        let behind = pods::format_names(behind);
        format!("{effect} below protocol level {ACCESS_LEVEL}. Waiting for {behind}.")
    })
}

/// Whether the spec or an annotation asks for something that needs [`RULES_LEVEL`].
fn uses_rules_level(engine: &Engine) -> bool {
    engine.classes.iter().any(|class| {
        let ClassSettings { rules, final_statuses, digest_generation, .. } = &class.settings;
        *digest_generation > 0
            || !final_statuses.is_empty()
            || rules.iter().any(|rule| rule.digest.is_some() || !rule.final_statuses.is_empty())
    })
}

/// Whether an agent reports this problem.
fn is_reported(fetched: &Fetched, reason: &str) -> bool {
    let mut troubles = heartbeats(fetched).flat_map(|heartbeat| &heartbeat.troubles);
    troubles.any(|trouble| trouble.reason == reason)
}

fn heartbeats(fetched: &Fetched) -> impl Iterator<Item = &Heartbeat> {
    fetched.view.agents.values().filter_map(|agent| agent.heartbeat.as_ref())
}

/// Returns the level that the log should have, and a warning if a feature is waiting for a higher one.
///
/// The level never decreases. It increases only when the spec or an annotation needs it and every agent supports it,
/// because an older sidecar halts at the settings entry that raises it. A level that only has fixes is [`held`].
pub(super) fn next(engine: &Engine, fetched: &Fetched, known: Option<u32>) -> (Option<u32>, Option<Alert>) {
    let requested = requested(fetched);
    let features = [
        (engine.totals.is_some(), TOTALS_LEVEL, "Totals from spec.conflictFree are not appended to the log"),
        (engine.features.snapshots.is_some(), SNAPSHOT_LEVEL, "Snapshots from spec.snapshots are not taken"),
        (
            uses_rules_level(engine),
            RULES_LEVEL,
            "finalStatuses, digest resets and the digests of rules do not take effect",
        ),
        (engine.features.events.is_some(), EVENTS_LEVEL, "Commands have no events from spec.events"),
        (
            uses_deterministic_level(engine),
            DETERMINISTIC_LEVEL,
            "app.deterministic and digestIgnore do not take effect",
        ),
        (records_calls(engine), RECORDING_LEVEL, "Calls to upstreams with record are not recorded"),
        (has_schedules(engine), SCHEDULES_LEVEL, "Schedules from spec.schedules do not fire"),
        (fetched.object.spec.read_only, READ_ONLY_LEVEL, "spec.readOnly does not take effect"),
        (ignores_state(engine), STATE_IGNORE_LEVEL, "app.stateCheckIgnore does not take effect"),
        (hands_over(engine), HANDOVER_LEVEL, "rollout.strategy Handover does not take effect"),
        (has_keys(engine), CONCURRENCY_LEVEL, "concurrency does not take effect"),
        (has_filters(engine), CLASSES_LEVEL, "receive does not take effect"),
        (
            starts_now(engine),
            CLASSES_LEVEL,
            "A class with startAt: Now is not added, and no other setting changes,",
        ),
        (has_subscriptions(engine), SUBSCRIPTIONS_LEVEL, "Commands have no events for spec.subscriptions"),
        (
            opts_in_to(engine, Capability::StableValues),
            GENERATOR_4_LEVEL,
            "app.deterministic.generator does not take effect",
        ),
        (matches!(resync::pending(engine, fetched), Ok(Some(_))), RESYNC_LEVEL, "The resync does not begin"),
        (opts_in_to(engine, Capability::Handlers), GENERATOR_5_LEVEL, "Generator 5 does not take effect"),
        (opts_in_to(engine, Capability::HandlerCalls), GENERATOR_6_LEVEL, "Generator 6 does not take effect"),
        (opts_in_to(engine, Capability::ChildSeeds), GENERATOR_7_LEVEL, "Generator 7 does not take effect"),
        (excludes_paths(engine), BLOCKS_LEVEL, "snapshot.volume.exclude does not take effect"),
        (
            routes_calls(engine),
            ROUTES_LEVEL,
            "Calls under an upstream's matchUrl are direct and not recorded",
        ),
        (
            streams_calls(engine),
            STREAMED_CALLS_LEVEL,
            "Responses of upstreams with stream are recorded whole",
        ),
        (has_high_concurrency(engine), HIGH_CONCURRENCY_LEVEL, "At most 128 commands overlap"),
        (
            stores_outside_s3(engine),
            CLOUDS_LEVEL,
            "An agent may be unable to use the bucket in spec.snapshots",
        ),
        (true, requested, "The annotation decree.dev/protocol-level does not take effect"),
    ];
    let supported = outdated::level(&fetched.view, &fetched.pods);
    let mut level = known;
    let mut messages = Vec::new();
    // Levels are cumulative, and this one can make an application with keys diverge.
    let keeps_keys = has_keys(engine) && known.unwrap_or(BASE_LEVEL).max(requested) < SCRIPTS_LEVEL;
    let mut refused = Vec::new();
    for (enabled, needed, blocked) in features {
        if !enabled || level.unwrap_or(BASE_LEVEL) >= needed {
            continue;
        }
        if keeps_keys && needed >= SCRIPTS_LEVEL {
            refused.push(format!("{blocked} below protocol level {needed}."));
            continue;
        }
        // An engine that was scaled to zero can still be made read-only.
        if supported >= needed || needed == READ_ONLY_LEVEL && read_only::running(fetched).next().is_none() {
            level = Some(needed);
            continue;
        }
        let behind = outdated::below_level(&fetched.view, &fetched.pods, needed);
        if !behind.is_empty() {
            let behind = pods::format_names(behind);
            messages.push(format!(
                "{blocked} until every sidecar reports protocol level {needed}. Waiting for {behind}."
            ));
        }
    }
    messages.extend(pending_intervals(engine, fetched));
    messages.extend(pending_restriction(fetched));
    if !messages.is_empty() {
        messages.push("Restart any of these pods that predate the operator's upgrade.".to_owned());
    }
    if !refused.is_empty() {
        messages.append(&mut refused);
        messages.push(format!("{KEYS_WARNING} Then run: {}", request::command(&engine.name, SCRIPTS_LEVEL)));
    }
    let alert =
        (!messages.is_empty()).then(|| Alert { reason: "ProtocolLevelPending", message: messages.join(" ") });
    (level, alert)
}

/// The level in the annotation or the one that a new log's generators wait for, or else the lowest.
fn requested(fetched: &Fetched) -> u32 {
    let mut level = request::level(&fetched.object).ok().flatten();
    if fetched.object.status.as_ref().is_some_and(|status| status.generators_pending) {
        level = level.max(generator::newest_level(fetched));
    }
    level.unwrap_or(BASE_LEVEL)
}

/// Lists the fixes that a log at `level` lacks for the features that it uses, and that only the annotation turns on.
pub(super) fn held(engine: &Engine, fetched: &Fetched, level: Option<u32>) -> Option<Alert> {
    let level = level.unwrap_or(BASE_LEVEL);
    let uses_handovers = hands_over(engine) && level >= HANDOVER_LEVEL;
    let uses_keys = has_keys(engine) && level >= CONCURRENCY_LEVEL;
    let classes = &fetched.object.spec.agents;
    let reads_state = classes.iter().any(|agent| agent.snapshot.is_some() || agent.app.state_check.is_some());
    let fixes = [
        (
            heartbeats(fetched).any(|heartbeat| heartbeat.needs_rules),
            RULES_LEVEL,
            "sets the digest of forms that are ordered as a precaution",
        ),
        (
            is_reported(fetched, reason::SETS_NOT_RECLAIMED),
            RECLAIM_LEVEL,
            "reclaims the fields of removed set members",
        ),
        (
            is_reported(fetched, reason::INVALID_ATTRIBUTES),
            ATTRIBUTES_LEVEL,
            "omits invalid CloudEvents attributes from batches and events",
        ),
        (
            is_reported(fetched, reason::CALLS_NOT_NORMALIZED),
            NORMALIZED_CALLS_LEVEL,
            "makes recorded calls follow redirects and ignore multipart boundaries",
        ),
        (
            filters_paths(engine) && level >= CLASSES_LEVEL,
            SPELLINGS_LEVEL,
            "makes receive.rules match other spellings of a path",
        ),
        (
            has_subscriptions(engine) && level >= SUBSCRIPTIONS_LEVEL,
            EVENT_CONTROLS_LEVEL,
            "lets subscriptions match other spellings of a path, and list, skip and resend events",
        ),
        (uses_handovers, ORIGIN_LEVEL, "migrates the state once for all pods of a new revision"),
        (uses_keys, SCRIPTS_LEVEL, "lets commands with keys in scripts such as Cyrillic overlap"),
        (uses_handovers, REFUSALS_LEVEL, "halts a replay that accepts a command which its revision refused"),
        (reads_state, PACING_LEVEL, "shortens and spaces the pauses for snapshots and state checks"),
        (classes.iter().any(Agent::has_volume), BLOCKS_LEVEL, "stores only the changed blocks of a volume"),
        (
            classes.iter().any(Agent::has_volume),
            INDEXES_LEVEL,
            "leaves Chroma, LanceDB and FTS5's indexes out of the volume check",
        ),
    ];
    let reached = level.max(requested(fetched));
    let mut sentences = Vec::from_iter(request::level(&fetched.object).err());
    let mut highest = None;
    for (applies, needed, fix) in fixes {
        if applies && needed > reached {
            sentences.push(format!("Protocol level {needed} {fix}."));
            highest = highest.max(Some(needed));
        }
    }
    if let Some(highest) = highest {
        if uses_keys && reached < SCRIPTS_LEVEL {
            sentences.push(KEYS_WARNING.to_owned());
        }
        sentences.push(format!(
            "The log stays at level {level}, so that you can roll back. To raise it permanently, run: {}",
            request::command(&engine.name, highest)
        ));
    }
    (!sentences.is_empty()).then(|| Alert { reason: "ProtocolLevelHeld", message: sentences.join(" ") })
}

#[cfg(test)]
pub(super) mod tests {
    use std::sync::Arc;

    use decree_wire::document::snapshots::Snapshots;
    use decree_wire::heartbeat::Trouble;
    use decree_wire::hook::{GENERATOR_4, GENERATOR_5, GENERATOR_6, GENERATOR_7};
    use decree_wire::pod::env::DETERMINISTIC;
    use decree_wire::settings::{HookSettings, TotalsSettings};

    use super::super::tests::fetched;
    use super::*;
    use crate::model::spec::example;
    use crate::remediation::detector::suspect::{self, AgentView, Liveness};

    /// Agents `opa-0`, `opa-1` and so on, whose sidecars report these levels.
    pub(crate) fn agents(levels: &[u32]) -> Fetched {
        let mut all = fetched(None);
        for (number, level) in levels.iter().enumerate() {
            let pod = format!("opa-{number}");
            let uid = format!("uid-opa-{number}");
            all.pods.push(Arc::new(pods::example(&pod, true)));
            let heartbeat = Some(Heartbeat { level: *level, ..suspect::example(&uid) });
            let class = "opa".into();
            let liveness = Liveness::Live;
            let lasting = vec![];
            all.view.agents.insert(uid, AgentView { pod, class, liveness, heartbeat, lasting });
        }
        all
    }

    fn requesting(level: &str, mut fetched: Fetched) -> Fetched {
        let annotations = fetched.object.metadata.annotations.get_or_insert_default();
        annotations.insert(decree_crds::labels::PROTOCOL_LEVEL.into(), level.into());
        fetched
    }

    /// Checks that a log at `level` stays there with new sidecars, and that the status offers the level `offered`.
    fn assert_held(engine: &Engine, fetched: &Fetched, level: u32, offered: u32) {
        assert_eq!(next(engine, fetched, Some(level)), (Some(level), None));
        let alert = held(engine, fetched, Some(level)).unwrap();
        let command =
            format!("-n shop annotate decisionengine policy --overwrite decree.dev/protocol-level={offered}");
        assert!(alert.reason == "ProtocolLevelHeld" && alert.message.ends_with(&command), "{alert:?}");
        assert_eq!(held(engine, fetched, Some(offered)), None);
    }

    fn with_keys(mut engine: Engine) -> Engine {
        engine.classes[0].settings.extensions.concurrency = Some(decree_wire::key::Concurrency::new(8));
        engine
    }

    #[test]
    fn routes_and_streams_wait_for_every_sidecar() {
        let mut routing = example();
        routing.classes[0].settings.extensions.routed.insert("llm".into(), "https://llm".into());
        let mut streaming = example();
        streaming.classes[0].settings.extensions.streamed.push("llm".into());
        for (engine, field) in [(routing, "matchUrl"), (streaming, "stream")] {
            let (level, alert) = next(&engine, &agents(&[22, 21]), Some(21));
            let message = alert.unwrap().message;
            assert!(message.contains(field) && message.contains("Waiting for opa-1."), "{message}");
            assert_eq!(level, Some(21));
            assert_eq!(next(&engine, &agents(&[22, 22]), Some(21)), (Some(22), None));
        }
    }

    #[test]
    fn a_new_log_has_the_newest_level_that_its_sidecars_support() {
        let first = |fetched: &Fetched| first_settings(&example(), fetched).level;
        assert_eq!(first(&agents(&[])), Some(PROTOCOL_LEVEL));
        assert_eq!(first(&agents(&[PROTOCOL_LEVEL + 1])), Some(PROTOCOL_LEVEL));
        assert_eq!(first(&agents(&[PROTOCOL_LEVEL, 15])), Some(15));

        let mut pinned = agents(&[]);
        pinned.object.spec.sidecar.image = Some("sidecar:older".into());
        assert_eq!(first(&pinned), None);
        assert_eq!(first(&requesting("19", pinned)), Some(19));

        let status = serde_json::json!({
            "operator": "0.3.0", "engine": "policy", "class": "opa", "application": "opa", "container": "decree",
            "image": "", "volumes": [],
        });
        let mut pod = pods::example("silent", true);
        pod.metadata.annotations = Some([("decree.dev/status".to_owned(), status.to_string())].into());
        assert_eq!(first(&Fetched { pods: vec![Arc::new(pod)], ..fetched(None) }), Some(11));
    }

    #[test]
    fn an_upgrade_lists_the_fixes_and_only_the_annotation_raises_the_level() {
        let mut engine = with_keys(example());
        engine.classes[0].settings.extensions.handover = true;
        engine.classes[0].settings.extensions.subscriptions.insert("pay".into(), Default::default());
        assert_held(&engine, &agents(&[20, 20]), 14, 20);
        assert_held(&engine, &agents(&[20, 20]), 19, 20);
        let message = held(&engine, &agents(&[20, 20]), Some(14)).unwrap().message;
        assert!(
            [16, 18, 19, 20].iter().all(|level| message.contains(&format!("level {level} "))),
            "{message}"
        );

        assert_eq!(next(&engine, &requesting("18", agents(&[20, 20])), Some(14)), (Some(18), None));
        assert_eq!(next(&engine, &requesting("11", agents(&[20, 20])), Some(14)), (Some(14), None));
        let mixed = requesting("20", agents(&[20, 15]));
        let (level, alert) = next(&engine, &mixed, Some(14));
        assert!(level == Some(14) && alert.unwrap().message.contains("level 20. Waiting for opa-1."));
        assert_eq!(held(&engine, &mixed, level), None);
    }

    #[test]
    fn level_21_is_offered_only_to_an_engine_whose_state_is_read() {
        let with_class = |fields: &str| {
            let mut state = agents(&[21, 21]);
            state.object.spec.agents =
                vec![serde_yaml::from_str(&format!("{{class: opa, {fields}}}")).unwrap()];
            state
        };
        assert_eq!(held(&example(), &with_class("app: {port: 80}"), Some(20)), None);
        for (fields, has_blocks) in [
            ("app: {port: 80, stateCheck: {path: /all}}", false),
            ("app: {port: 80}, snapshot: {http: {save: /a, load: /b}}", false),
            ("app: {port: 80}, snapshot: {volume: {name: data}}", true),
        ] {
            let state = with_class(fields);
            assert_held(&example(), &state, 20, 21);
            assert_eq!(held(&example(), &state, Some(20)).unwrap().message.contains("blocks"), has_blocks);
            assert_eq!(next(&example(), &requesting("21", state), Some(20)), (Some(21), None));
        }
    }

    #[test]
    fn excluded_paths_enter_the_settings_once_every_sidecar_has_level_21() {
        let mut engine = example();
        engine.classes[0].settings.extensions.snapshot_exclude = vec!["/*.log".into()];
        assert_eq!(next(&engine, &agents(&[21, 21]), Some(20)), (Some(21), None));
        let (level, alert) = next(&engine, &agents(&[21, 20]), Some(20));
        assert!(level == Some(20) && alert.unwrap().message.starts_with("snapshot.volume.exclude"));
        let count =
            |level| engine.settings_at("c", Some(level)).classes["opa"].extensions.snapshot_exclude.len();
        assert_eq!([20, 21].map(count), [0, 1]);
    }

    #[test]
    fn an_invalid_annotation_is_reported_and_ignored() {
        for value in ["newest", "", "-1", "99"] {
            let state = requesting(value, agents(&[20]));
            assert_eq!(next(&example(), &state, Some(11)), (Some(11), None));
            assert!(held(&example(), &state, Some(11)).unwrap().message.contains("is ignored"), "{value}");
        }
    }

    #[test]
    fn an_engine_with_keys_crosses_level_19_only_by_the_annotation() {
        let mut hook = HookSettings::default();
        hook.generator = GENERATOR_5;
        let mut engine = with_keys(example());
        engine.classes[0].settings.extensions.deterministic = Some(hook);
        let (level, alert) = next(&engine, &agents(&[20, 20]), Some(18));
        assert!(level == Some(18) && alert.unwrap().message.ends_with("decree.dev/protocol-level=19"));
        assert_eq!(next(&engine, &requesting("19", agents(&[20, 20])), Some(18)), (Some(20), None));
        assert_eq!(next(&engine, &agents(&[20, 20]), Some(19)), (Some(20), None));
    }

    fn with_totals() -> Engine {
        Engine { totals: Some(TotalsSettings::default()), ..example() }
    }

    #[test]
    fn the_level_is_raised_only_for_a_feature_and_never_lowered() {
        assert_eq!(next(&example(), &agents(&[3, 3]), None), (None, None));
        assert_eq!(next(&with_totals(), &agents(&[3, 3]), None), (Some(3), None));
        assert_eq!(next(&example(), &agents(&[2]), Some(3)), (Some(3), None));
    }

    #[test]
    fn a_new_engine_waits_for_its_first_heartbeat_without_a_warning() {
        let mut starting = agents(&[3, 3]);
        starting.view.agents.get_mut("uid-opa-0").unwrap().heartbeat = None;
        assert_eq!(next(&with_totals(), &starting, None), (Some(3), None));
        starting.view.agents.get_mut("uid-opa-1").unwrap().heartbeat = None;
        assert_eq!(next(&with_totals(), &starting, None), (None, None));
    }

    #[test]
    fn an_interval_keeps_the_level_and_names_the_sidecars_that_cannot_fire_it() {
        let mut engine = example();
        let schedule = engine.classes[0].settings.extensions.schedules.entry("expire".into()).or_default();
        schedule.timetable.cron = "@every 5m".into();
        assert_eq!(next(&engine, &agents(&[11, 11]), Some(9)), (Some(9), None));
        let message = next(&engine, &agents(&[11, 10]), Some(9)).1.unwrap().message;
        assert!(message.contains("@every. Waiting for opa-1."), "{message}");
    }

    #[test]
    fn sidecars_that_cannot_verify_jwts_are_named() {
        let mut fetched = agents(&[15, 14]);
        let agents = "[{class: a, app: {port: 80}, replicate: {rules: [], authorize: {jwt: {audiences: [a], subjects: [b]}}}}]";
        fetched.object.spec.agents = serde_yaml::from_str(agents).unwrap();
        let message = next(&example(), &fetched, Some(11)).1.unwrap().message;
        assert!(message.contains("authorize.jwt below protocol level 15. Waiting for opa-1."), "{message}");
    }

    #[test]
    fn a_class_that_starts_now_is_never_written_below_its_level() {
        let mut engine = example();
        engine.classes[0].settings.extensions.starts_now = true;
        assert_eq!(first_settings(&engine, &agents(&[13])).classes_starting_now().count(), 1);
        for (levels, waits) in [([14, 13], true), ([14, 14], false)] {
            let (level, alert) = next(&engine, &agents(&levels), Some(11));
            assert_eq!((would_lose_start(&engine, level), alert.is_some()), (waits, waits));
        }
    }

    #[test]
    fn older_sidecars_block_the_increase_and_are_named() {
        let (level, alert) = next(&with_totals(), &agents(&[3, 2, 3, 2]), None);
        let alert = alert.unwrap();
        assert_eq!((level, alert.reason), (None, "ProtocolLevelPending"));
        assert!(alert.message.contains("Waiting for opa-1, opa-3."), "{}", alert.message);
        assert_eq!(next(&with_totals(), &agents(&[]), None), (None, None), "no agent has reported yet");
    }

    #[test]
    fn the_rules_level_is_used_once_the_spec_needs_it_and_offered_for_a_precautionary_form() {
        assert_eq!(next(&example(), &agents(&[5, 5]), None), (None, None));
        assert_eq!(first_settings(&example(), &agents(&[5])).level, None);
        let mut with_form = agents(&[5, 5]);
        with_form.view.agents.values_mut().next().unwrap().heartbeat.as_mut().unwrap().needs_rules = true;
        assert_held(&example(), &with_form, 4, 5);

        let mut engine = example();
        engine.classes[0].settings.final_statuses = vec![429];
        assert_eq!(next(&engine, &agents(&[5, 5]), None), (Some(5), None));
        assert_eq!(next(&engine, &agents(&[5, 2]), None).1.unwrap().reason, "ProtocolLevelPending");
        let first = |levels| first_settings(&engine, &agents(levels));
        assert_eq!((first(&[5]).level, &first(&[5]).classes["opa"].final_statuses), (Some(5), &vec![429]));
        assert_eq!((first(&[2]).level, &first(&[2]).classes["opa"].final_statuses), (None, &vec![]));
    }

    #[test]
    fn a_class_becomes_deterministic_once_all_its_pods_have_the_hook_and_then_stays_so() {
        let mut engine = example();
        engine.classes[0].settings.extensions.deterministic = Some(HookSettings::default());
        assert_eq!(next(&engine, &agents(&[8, 8]), None), (Some(8), None));
        assert_eq!(next(&engine, &agents(&[8, 7]), None).1.unwrap().reason, "ProtocolLevelPending");

        let with_pods = |variables: &[&str]| {
            let status = serde_json::json!({
                "operator": "", "engine": "policy", "class": "opa", "application": "opa", "container": "decree",
                "image": "", "volumes": [],
            });
            let pod = |variable| {
                let sidecar =
                    serde_json::json!({"name": "decree", "env": [{"name": variable, "value": "Node"}]});
                Arc::new(
                    serde_json::from_value(serde_json::json!({
                        "metadata": {"annotations": {"decree.dev/status": status.to_string()}},
                        "spec": {"containers": [], "initContainers": [sidecar]},
                    }))
                    .unwrap(),
                )
            };
            Fetched { pods: variables.iter().map(pod).collect(), ..fetched(None) }
        };
        let all = with_pods(&[DETERMINISTIC; 2]);
        let some = with_pods(&[DETERMINISTIC, "OTHER"]);
        let is_on = |settings: &Settings| settings.classes["opa"].extensions.deterministic.is_some();
        let on = first_settings(&engine, &all);
        let off = first_settings(&engine, &some);
        assert!(is_on(&on) && !is_on(&off) && is_on(&first_settings(&engine, &with_pods(&[]))));
        assert!(!is_on(&await_hooks(*on.clone(), &some, Some(&off))));
        assert!(is_on(&await_hooks(*on.clone(), &all, Some(&off))));
        assert!(is_on(&await_hooks(*on.clone(), &some, Some(&on))));
    }

    #[test]
    fn invalid_attributes_are_omitted_in_a_new_log_and_the_level_is_offered_once_an_agent_reports_one() {
        let mut engine = example();
        engine.classes[0].batch = Some(Default::default());
        let omits = |settings: &Settings| settings.classes["opa"].extensions.omit_invalid_attributes;
        assert!(omits(&first_settings(&engine, &agents(&[]))));
        assert!(!omits(&engine.settings_at("c", Some(9))) && !omits(&example().settings_at("c", Some(10))));
        assert_eq!(first_settings(&engine, &agents(&[6])).level, None);
        let mut pinned = agents(&[]);
        pinned.object.spec.sidecar.image = Some("sidecar:older".into());
        assert_eq!(first_settings(&engine, &pinned).level, None);

        assert_eq!(next(&engine, &agents(&[10, 10]), Some(6)), (Some(6), None), "an upgrade alone");
        let mut all = agents(&[10, 10]);
        let trouble = Trouble { reason: reason::INVALID_ATTRIBUTES.into(), message: String::new() };
        all.view.agents.values_mut().next().unwrap().heartbeat.as_mut().unwrap().troubles = vec![trouble];
        assert_held(&engine, &all, 6, 10);
    }

    #[test]
    fn the_order_of_fields_is_ignored_only_in_a_new_log_whose_sidecars_support_that() {
        let first = |fetched: &Fetched| {
            let settings = first_settings(&example(), fetched);
            (settings.level, settings.classes["opa"].extensions.ignore_field_order)
        };
        let mut pinned = agents(&[]);
        pinned.object.spec.sidecar.image = Some("sidecar:older".into());
        assert_eq!(first(&agents(&[])), (Some(PROTOCOL_LEVEL), true));
        assert_eq!([first(&agents(&[11, 10])), first(&pinned)], [(None, false); 2]);
        assert_eq!(next(&example(), &agents(&[11, 11]), Some(10)), (Some(10), None), "an upgrade alone");
    }

    #[test]
    fn a_log_below_level_11_keeps_generator_1() {
        let mut engine = example();
        engine.classes[0].settings.extensions.deterministic = Some(HookSettings::default());
        for (level, generator) in [(8, 1), (10, 1), (11, 2), (17, 2)] {
            let settings = engine.settings_at("c", Some(level));
            let hook = settings.classes["opa"].extensions.deterministic.as_ref();
            assert_eq!(hook.unwrap().generator, generator);
        }
    }

    #[test]
    fn generator_4_stays_in_effect_while_5_waits_for_its_level() {
        let mut hook = HookSettings::default();
        hook.generator = GENERATOR_5;
        let mut engine = example();
        engine.classes[0].settings.extensions.deterministic = Some(hook);
        assert_eq!(first_settings(&engine, &agents(&[])).level, Some(PROTOCOL_LEVEL));
        assert_eq!(next(&engine, &agents(&[20, 20]), Some(17)), (Some(20), None));
        let (level, alert) = next(&engine, &agents(&[20, 19]), Some(17));
        assert_eq!((level, alert.unwrap().reason), (Some(17), "ProtocolLevelPending"));
        for (level, generator) in [(16, 2), (19, 4), (20, 5)] {
            let settings = engine.settings_at("c", Some(level));
            let hook = settings.classes["opa"].extensions.deterministic.as_ref();
            assert_eq!(hook.unwrap().generator, generator);
        }
    }

    #[test]
    fn generator_5_stays_in_effect_while_6_waits_for_its_level() {
        let mut hook = HookSettings::default();
        hook.generator = GENERATOR_6;
        let mut engine = example();
        engine.classes[0].settings.extensions.deterministic = Some(hook);
        assert_eq!(next(&engine, &agents(&[21, 21]), Some(20)), (Some(21), None));
        let (level, alert) = next(&engine, &agents(&[21, 20]), Some(20));
        assert!(level == Some(20) && alert.unwrap().message.starts_with("Generator 6"));
        assert_eq!(
            [20, 21].map(|level| engine.settings_at("c", Some(level)).generator("opa")),
            [Some(5), Some(6)]
        );
    }

    #[test]
    fn generator_6_stays_in_effect_while_7_waits_for_its_level() {
        let mut hook = HookSettings::default();
        hook.generator = GENERATOR_7;
        let mut engine = example();
        engine.classes[0].settings.extensions.deterministic = Some(hook);
        assert_eq!(next(&engine, &agents(&[22, 22]), Some(21)), (Some(22), None));
        let (level, alert) = next(&engine, &agents(&[22, 21]), Some(21));
        assert!(level == Some(21) && alert.unwrap().message.starts_with("Generator 7"));
        assert_eq!(
            [21, 22].map(|level| engine.settings_at("c", Some(level)).generator("opa")),
            [Some(6), Some(7)]
        );
    }

    #[test]
    fn generator_4_waits_for_its_level() {
        let mut hook = HookSettings::default();
        hook.generator = GENERATOR_4;
        let mut engine = example();
        engine.classes[0].settings.extensions.deterministic = Some(hook);
        assert_eq!(first_settings(&engine, &agents(&[])).generator("opa"), Some(4));
        assert_eq!(next(&engine, &agents(&[17, 17]), Some(11)), (Some(17), None));
        assert_eq!(next(&engine, &agents(&[20, 20]), Some(17)), (Some(17), None), "an upgrade alone");
        let (level, alert) = next(&engine, &agents(&[17, 16]), Some(11));
        assert_eq!((level, alert.unwrap().reason), (Some(11), "ProtocolLevelPending"));
        for (level, generator) in [(10, 1), (16, 2), (17, 4), (20, 4)] {
            let settings = engine.settings_at("c", Some(level));
            let hook = settings.classes["opa"].extensions.deterministic.as_ref();
            assert_eq!(hook.unwrap().generator, generator);
        }
    }

    #[test]
    fn subscriptions_wait_for_their_own_level() {
        let mut engine = example();
        engine.classes[0].settings.extensions.subscriptions.insert("pay".into(), Default::default());
        assert_held(&engine, &agents(&[16, 16]), 14, 16);
        assert_eq!(first_settings(&engine, &agents(&[16])).level, Some(16));
        assert_eq!(next(&engine, &agents(&[16, 14]), None), (Some(14), None));
        let (level, alert) = next(&engine, &agents(&[14, 13]), None);
        assert!(level.is_none() && alert.unwrap().message.contains("spec.subscriptions"));
        let first =
            |levels| first_settings(&engine, &agents(levels)).classes["opa"].extensions.subscriptions.len();
        assert_eq!((first(&[]), first(&[13])), (1, 0));
        let mut importing = agents(&[13]);
        importing.object.spec.import = Some(Default::default());
        assert_eq!(first_settings(&engine, &importing).level, Some(14));
    }

    #[test]
    fn schedules_wait_for_their_own_level() {
        let mut engine = example();
        engine.classes[0].settings.extensions.schedules.insert("expire".into(), Default::default());
        assert_eq!(next(&engine, &agents(&[9, 9]), None), (Some(9), None));
        let (level, alert) = next(&engine, &agents(&[9, 8]), None);
        assert!(level.is_none() && alert.unwrap().message.starts_with("Schedules"));
        let first = |levels| first_settings(&engine, &agents(levels)).schedules().count();
        assert_eq!((first(&[]), first(&[8])), (1, 0));
    }

    #[test]
    fn the_level_for_reclaiming_is_offered_once_an_agent_asks_for_it() {
        assert_eq!(next(&with_totals(), &agents(&[9, 9]), Some(3)), (Some(3), None));
        let mut all = agents(&[9, 9]);
        let trouble = Trouble { reason: reason::SETS_NOT_RECLAIMED.into(), message: String::new() };
        all.view.agents.values_mut().next().unwrap().heartbeat.as_mut().unwrap().troubles = vec![trouble];
        assert_held(&with_totals(), &all, 3, 9);
    }

    #[test]
    fn totals_do_not_wait_for_the_level_that_snapshots_need() {
        let mut engine = with_totals();
        engine.features.snapshots = Some(Snapshots::default());
        let (level, alert) = next(&engine, &agents(&[4, 3]), None);
        let message = alert.unwrap().message;
        assert_eq!(level, Some(3));
        assert!(
            message.starts_with("Snapshots") && message.contains("level 4. Waiting for opa-1."),
            "{message}"
        );
        assert_eq!(next(&engine, &agents(&[4, 4]), None), (Some(4), None));
        assert_eq!(next(&with_totals(), &agents(&[4, 4]), None), (Some(3), None));
    }

    #[test]
    fn the_level_that_normalizes_calls_is_offered_once_an_agent_asks_for_it() {
        let mut engine = example();
        engine.classes[0].settings.extensions.recorded = vec!["llm".into()];
        let mut all = agents(&[11, 11]);
        assert_eq!(next(&engine, &all, Some(9)), (Some(9), None));
        let trouble = Trouble { reason: reason::CALLS_NOT_NORMALIZED.into(), message: String::new() };
        all.view.agents.values_mut().next().unwrap().heartbeat.as_mut().unwrap().troubles = vec![trouble];
        assert_held(&engine, &all, 9, 11);
    }

    #[test]
    fn the_pointers_of_a_state_check_wait_for_their_level() {
        let mut engine = example();
        engine.classes[0].settings.extensions.state_ignore = vec!["/took".into()];
        assert_eq!(next(&engine, &agents(&[11, 11]), None), (Some(11), None));
        let (level, alert) = next(&engine, &agents(&[11, 10]), None);
        assert!(level.is_none() && alert.unwrap().message.starts_with("app.stateCheckIgnore"));
        let count = |level| engine.settings_at("c", Some(level)).classes["opa"].extensions.state_ignore.len();
        assert_eq!([10, 11].map(count), [0, 1]);
    }

    #[test]
    fn only_handovers_need_level_12() {
        let mut engine = example();
        assert_eq!(next(&engine, &agents(&[12]), Some(11)), (Some(11), None));
        engine.classes[0].settings.extensions.handover = true;
        let is_on = |levels| first_settings(&engine, &agents(levels)).classes["opa"].extensions.handover;
        assert!(is_on(&[]) && !is_on(&[11]));
        assert_eq!(next(&engine, &agents(&[12, 12]), Some(11)), (Some(12), None));
        assert_held(&engine, &agents(&[20, 20]), 12, 20);
        let (level, alert) = next(&engine, &agents(&[12, 11]), Some(11));
        assert!(level == Some(11) && alert.unwrap().message.starts_with("rollout.strategy"));
    }

    #[test]
    fn only_the_first_settings_of_a_log_without_an_import_await_an_origin() {
        let mut fetched = agents(&[]);
        let spec = "[{class: opa, app: {port: 80}, rollout: {initialState: FirstPod}}]";
        fetched.object.spec.agents = serde_yaml::from_str(spec).unwrap();
        let awaits = |settings: &Settings| settings.classes["opa"].extensions.awaits_origin;
        let first = first_settings(&example(), &fetched);
        assert_eq!((first.level, awaits(&first)), (Some(PROTOCOL_LEVEL), true));
        assert!(!awaits(&example().settings_at("c", Some(18))));
        fetched.object.spec.import = Some(Default::default());
        assert!(!awaits(&first_settings(&example(), &fetched)));
    }

    #[test]
    fn commands_stay_serial_until_every_sidecar_has_level_13() {
        let mut engine = example();
        assert_eq!(next(&engine, &agents(&[13]), Some(11)), (Some(11), None));
        engine.classes[0].settings.extensions.concurrency = Some(decree_wire::key::Concurrency::new(8));
        let is_on =
            |levels| first_settings(&engine, &agents(levels)).classes["opa"].extensions.concurrency.is_some();
        assert!(is_on(&[]) && !is_on(&[12]));
        assert_eq!(next(&engine, &agents(&[13, 13]), Some(11)).0, Some(13));
        let (level, alert) = next(&engine, &agents(&[13, 12]), Some(11));
        assert!(level == Some(11) && alert.unwrap().message.starts_with("concurrency"));
    }

    #[test]
    fn at_most_128_commands_overlap_until_every_sidecar_has_level_22() {
        let mut engine = example();
        engine.classes[0].settings.extensions.concurrency = Some(decree_wire::key::Concurrency::new(128));
        assert_eq!(next(&engine, &agents(&[22, 22]), Some(21)), (Some(21), None));
        engine.classes[0].settings.extensions.concurrency = Some(decree_wire::key::Concurrency::new(1024));
        let limit = |levels| {
            let settings = first_settings(&engine, &agents(levels));
            settings.classes["opa"].extensions.concurrency.as_ref().unwrap().limit
        };
        assert_eq!([limit(&[22, 22]), limit(&[22, 21])], [1024, 128]);
        assert_eq!(next(&engine, &agents(&[22, 22]), Some(21)), (Some(22), None));
        let (level, alert) = next(&engine, &agents(&[22, 21]), Some(21));
        assert!(level == Some(21) && alert.unwrap().message.starts_with("At most 128"));
        let (level, alert) = next(&engine, &agents(&[22, 22]), Some(13));
        assert!(level == Some(13) && alert.unwrap().message.contains(KEYS_WARNING));
    }

    #[test]
    fn keys_keep_the_extraction_of_level_13_until_level_19_is_requested() {
        let mut keys = decree_wire::key::Concurrency::new(8);
        keys.any_script = true;
        let mut engine = example();
        assert_eq!(next(&engine, &agents(&[19, 19]), Some(13)), (Some(13), None), "an upgrade alone");
        engine.classes[0].settings.extensions.concurrency = Some(keys);
        let first = |fetched: &Fetched| {
            let settings = first_settings(&engine, fetched);
            (settings.level(), settings.classes["opa"].extensions.concurrency.as_ref().unwrap().any_script)
        };
        let mut pinned = agents(&[]);
        pinned.object.spec.sidecar.image = Some("sidecar:older".into());
        assert_eq!(first(&agents(&[])), (PROTOCOL_LEVEL, true));
        assert_eq!([first(&agents(&[19, 18])), first(&pinned)], [(18, false), (13, false)]);
        assert_held(&engine, &agents(&[19, 19]), 13, 19);
        assert_eq!(next(&engine, &requesting("19", agents(&[19, 19])), Some(13)), (Some(19), None));
        let (level, alert) = next(&engine, &requesting("19", agents(&[19, 18])), Some(13));
        assert!(level == Some(13) && alert.unwrap().message.contains("level 19. Waiting for opa-1."));
    }
}
