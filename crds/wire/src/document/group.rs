//! The Raft section of the sidecar configuration.

use serde::{Deserialize, Serialize};

use crate::file_state::exclusion_error;
use crate::group::{Durability, Genesis};
use crate::hook::{Capability, is_valid_generator};
use crate::position::Incarnation;
use crate::settings::{
    ATTRIBUTES_LEVEL, BLOCKS_LEVEL, CONCURRENCY_LEVEL, DETERMINISTIC_LEVEL, EngineSettings,
    FIELD_ORDER_LEVEL, HANDOVER_LEVEL, HIGH_CONCURRENCY_LEVEL, READ_ONLY_LEVEL, RECORDING_LEVEL,
    SCHEDULES_LEVEL, SCRIPTS_LEVEL, STATE_IGNORE_LEVEL, SUBSCRIPTIONS_LEVEL, Settings,
};
use crate::subscription::path_error;

/// Configuration of the Raft group formed by the engine's sidecars.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Group {
    /// The `ConsensusGroup`'s name.
    pub name: String,
    /// The only genesis that the sidecar accepts. `None` until the operator has chosen one, and with
    /// [`Fixed`] membership.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub genesis: Option<Genesis>,
    /// Raft election timeout, in milliseconds.
    pub election_timeout_ms: u64,
    /// Raft heartbeat interval, in milliseconds.
    pub heartbeat_interval_ms: u64,
    /// Certificate files for peer authentication. If `None`, the sidecar gets a certificate from
    /// [`Group::issuer`].
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub identity: Option<IdentityFiles>,
    /// The service that issues certificates in exchange for a pod token.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub issuer: Option<Issuer>,
    /// The current peer CA bundle as PEM, if known. An agent whose certificate does not chain to it must
    /// renew immediately.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub authorities: Option<String>,
    /// UIDs of deleted pods whose certificates have not expired yet.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub gone: Vec<String>,
    /// The proposals topic on the configured brokers, if any.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub ingest: Option<Ingest>,
    /// The decisions topic on the configured brokers, if any.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub publish: Option<Publish>,
    /// Static membership, for running without an operator.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub fixed: Option<Fixed>,
}

/// The proposals topic, whose records become commands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Ingest {
    /// Topic name.
    pub topic: String,
    /// Required topic ID. If `None`, any ID is accepted.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub topic_id: Option<String>,
}

/// The decisions topic, which receives every log entry in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Publish {
    /// Topic name.
    pub topic: String,
    /// Required topic ID. If `None`, any ID is accepted.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub topic_id: Option<String>,
    /// Delivery guarantee.
    #[serde(default)]
    pub guarantee: Guarantee,
}

/// Delivery guarantee for the decisions topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Guarantee {
    /// Written in transactions, so `read_committed` consumers see each entry once.
    #[default]
    ExactlyOnce,
    /// A failover may repeat an entry. Its position identifies the duplicate.
    AtLeastOnce,
}

/// Names of the PEM files for peer authentication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityFiles {
    /// CA bundle for verifying peers.
    pub authorities: String,
    /// This agent's certificate, followed by any intermediates.
    pub certificate: String,
    /// The unencrypted private key.
    pub key: String,
}

/// The certificate issuer. See [`crate::issuance`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issuer {
    /// `host:port`. The issuer's server certificate must be valid for this host.
    pub address: String,
    /// Name of the PEM file with the CA bundle for verifying the issuer.
    pub authorities: String,
}

/// Static membership. The listed members form the group without an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Fixed {
    /// Epoch ID of the group. Members with a different one are rejected.
    pub incarnation: Incarnation,
    /// The members, all of them voters. The first one bootstraps the group.
    pub members: Vec<FixedMember>,
    /// Content of the log's first settings entry.
    pub settings: Settings,
    /// Whether a new leader appends `settings` if the log's latest ones differ. All members must then have the
    /// same configuration.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub update_settings: bool,
    /// When a command is acknowledged.
    #[serde(default)]
    pub durability: Durability,
}

/// A statically configured member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FixedMember {
    /// The pod's name, as in its certificate.
    pub pod: String,
    /// `host:port` of the member's peer listener.
    pub address: String,
}

impl Group {
    /// Returns a message for each validation error.
    #[must_use]
    pub fn validation_errors(&self) -> Vec<String> {
        let mut errors = Vec::new();
        let mut check = |ok: bool, message: &str| {
            if !ok {
                errors.push(message.to_owned());
            }
        };
        check(!self.name.is_empty(), "group.name is empty");
        if let Some(Fixed { settings, .. }) = &self.fixed {
            check(
                settings.totals.as_ref() == settings.enabled_totals(),
                "group.fixed.settings.totals requires group.fixed.settings.level 3",
            );
            let engine = EngineSettings::decode(settings.classes.values());
            for (name, schedule) in &engine.schedules {
                check(settings.level() >= SCHEDULES_LEVEL, "schedules require group.fixed.settings.level 9");
                for error in schedule.validation_errors() {
                    check(false, &format!("schedule {name}: {error}"));
                }
            }
            for error in &subscription_errors(settings) {
                check(false, error);
            }
            for path in settings.classes.values().flat_map(|class| &class.extensions.snapshot_exclude) {
                check(
                    settings.level() >= BLOCKS_LEVEL,
                    "snapshotExclude requires group.fixed.settings.level 21",
                );
                if let Some(error) = exclusion_error(path) {
                    check(false, &format!("snapshotExclude: {path:?} {error}"));
                }
            }
            let has_extensions = settings.classes.values().any(|class| !class.extensions.is_empty());
            check(
                !has_extensions || settings.level() >= DETERMINISTIC_LEVEL,
                "a class's extensions require group.fixed.settings.level 8",
            );
            let mut hooks =
                settings.classes.values().filter_map(|class| class.extensions.deterministic.as_ref());
            check(
                hooks.all(|hook| is_valid_generator(hook.generator, settings.level())),
                "deterministic.generator must be 1, or 2 with group.fixed.settings.level 11, or 4 with level 17, \
                 or 5 with level 20, or 6 with level 21, or 7 with level 22",
            );
            let keyed = settings.classes.values().filter(|class| class.extensions.concurrency.is_some());
            let mut hooks = keyed.filter_map(|class| class.extensions.deterministic.as_ref());
            check(
                hooks.all(|hook| Capability::TaskEntropy.is_in(hook.generator)),
                "concurrency requires deterministic.generator 2, 4, 5, 6 or 7",
            );
            check(
                settings.level() >= READ_ONLY_LEVEL || !engine.read_only,
                "readOnly requires group.fixed.settings.level 10",
            );
            check(
                settings.level() >= ATTRIBUTES_LEVEL
                    || settings.classes.values().all(|class| !class.extensions.omit_invalid_attributes),
                "omitInvalidAttributes requires group.fixed.settings.level 10",
            );
            check(
                settings.level() >= FIELD_ORDER_LEVEL
                    || settings.classes.values().all(|class| !class.extensions.ignore_field_order),
                "ignoreFieldOrder requires group.fixed.settings.level 11",
            );
            check(
                settings.level() >= STATE_IGNORE_LEVEL
                    || settings.classes.values().all(|class| class.extensions.state_ignore.is_empty()),
                "stateIgnore requires group.fixed.settings.level 11",
            );
            check(
                settings.level() >= HANDOVER_LEVEL
                    || settings.classes.values().all(|class| !class.extensions.handover),
                "handover requires group.fixed.settings.level 12",
            );
            check(
                settings.level() >= CONCURRENCY_LEVEL
                    || settings.classes.values().all(|class| class.extensions.concurrency.is_none()),
                "concurrency requires group.fixed.settings.level 13",
            );
            let mut keys =
                settings.classes.values().filter_map(|class| class.extensions.concurrency.as_ref());
            check(
                settings.level() >= HIGH_CONCURRENCY_LEVEL || keys.clone().all(|keys| keys.extra() == 0),
                "a concurrency above 128 requires group.fixed.settings.level 22",
            );
            check(
                settings.level() >= SCRIPTS_LEVEL || keys.all(|keys| !keys.any_script),
                "concurrency.anyScript requires group.fixed.settings.level 19",
            );
            check(
                settings.level() >= RECORDING_LEVEL
                    || settings.classes.values().all(|class| class.extensions.recorded.is_empty()),
                "a class's recorded upstreams require group.fixed.settings.level 9",
            );
            check(
                has_extensions
                    || settings
                        .classes
                        .values()
                        .all(|class| class.clone().at_level(settings.level()) == *class),
                "rules, finalStatuses and digestGeneration require group.fixed.settings.level 5",
            );
        }
        check(self.heartbeat_interval_ms > 0, "group.heartbeatIntervalMs is 0");
        check(
            self.heartbeat_interval_ms.saturating_mul(3) <= self.election_timeout_ms,
            "group.electionTimeoutMs must be at least three times group.heartbeatIntervalMs",
        );
        check(
            self.identity.is_some() || self.issuer.is_some(),
            "group.identity or group.issuer is required for peer authentication",
        );
        check(
            self.ingest.as_ref().is_none_or(|ingest| !ingest.topic.is_empty()),
            "group.ingest.topic is empty",
        );
        check(
            self.publish.as_ref().is_none_or(|publish| !publish.topic.is_empty()),
            "group.publish.topic is empty",
        );
        if let Some(fixed) = &self.fixed {
            check(
                fixed.durability == Durability::Quorum || self.publish.is_some(),
                "group.fixed.durability Published requires group.publish",
            );
            check(!fixed.members.is_empty(), "group.fixed.members is empty");
            let all = || fixed.members.iter().enumerate();
            let has_duplicate =
                all().any(|(n, member)| fixed.members[..n].iter().any(|other| other.pod == member.pod));
            check(!has_duplicate, "group.fixed.members lists a pod twice");
            check(
                all().all(|(_, member)| member.address.contains(':')),
                "each address in group.fixed.members must be HOST:PORT",
            );
            check(self.genesis.is_none(), "group.genesis and group.fixed are mutually exclusive");
        }
        errors
    }
}

fn subscription_errors(settings: &Settings) -> Vec<String> {
    let all = || settings.classes.values().flat_map(|class| &class.extensions.subscriptions);
    let errors = all().flat_map(|(name, subscription)| {
        let is_unknown =
            subscription.class.as_ref().is_some_and(|class| !settings.classes.contains_key(class));
        let found = [
            (settings.level() < SUBSCRIPTIONS_LEVEL)
                .then_some("group.fixed.settings.level must be at least 14"),
            (all().filter(|(other, _)| *other == name).count() > 1)
                .then_some("several classes use this name"),
            is_unknown.then_some("class must be in group.fixed.settings.classes"),
            (subscription.max_backlog == Some(0)).then_some("maxBacklog must be at least 1"),
            subscription.path.as_deref().and_then(path_error),
        ];
        found
            .into_iter()
            .flatten()
            .chain(subscription.filter_errors())
            .map(move |error| format!("subscription {name}: {error}"))
    });
    errors.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_fixed_group_reports_each_validation_error() {
        let text = r#"{"name":"p","electionTimeoutMs":1000,"heartbeatIntervalMs":100,
            "identity":{"authorities":"a","certificate":"c","key":"k"},
            "fixed":{"incarnation":"i","members":[{"pod":"a-0","address":"h:1"},{"pod":"a-1","address":"h:2"}],
                     "settings":{"engine":{"namespace":"a","name":"b"},"cluster":"c","classes":{},
                                 "dedup":{"window":1,"outcomes":1,"outcomeBytes":1}}}}"#;
        let group: Group = serde_json::from_str(text).unwrap();
        assert_eq!(group.validation_errors(), Vec::<String>::new());
        let keyed = r#"{"a":{"digest":"Outcome","maxAttempts":8,
            "extensions":{"deterministic":{"generator":1},"concurrency":{"limit":129},
                          "subscriptions":{"s":{"class":"b","statuses":[[299,200]]}}}}}"#;
        let bad = text
            .replace("a-1", "a-0")
            .replace("h:2", "h")
            .replace("1000", "200")
            .replace("{}", keyed)
            .replace("identity", "other");
        let errors = serde_json::from_str::<Group>(&bad).unwrap().validation_errors().join("; ");
        for part in [
            "twice",
            "HOST:PORT",
            "electionTimeoutMs",
            "issuer",
            "generator 2",
            "at least 14",
            "above 128",
            "s: class must",
            "s: statuses",
        ] {
            assert!(errors.contains(part), "{errors}");
        }
    }
}
