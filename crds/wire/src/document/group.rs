//! The Raft section of the sidecar configuration.

use serde::{Deserialize, Serialize};

use crate::PROTOCOL_LEVEL;
use crate::file_state::exclusion_error;
use crate::group::{Durability, Genesis};
use crate::hook::{Capability, is_valid_generator};
use crate::position::Incarnation;
use crate::settings::{EngineSettings, Settings};
use crate::subscription::path_error;

/// Configuration of the Raft group formed by the engine's sidecars.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
    /// Content of the log's first settings entry, which gets the newest protocol level. If these name a higher level than an
    /// existing log has, a new leader appends them.
    pub settings: Settings,
    /// Whether a new leader appends `settings`, at the log's level, if the log's latest ones differ. All members must then
    /// have the same configuration.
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
    pub fn validation_errors(&self) -> Vec<String> {
        let mut errors = Vec::new();
        let mut check = |ok: bool, message: &str| {
            if !ok {
                errors.push(message.to_owned());
            }
        };
        check(!self.name.is_empty(), "group.name is empty");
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
            errors.extend(settings_errors(&fixed.settings));
        }
        errors
    }
}

fn settings_errors(settings: &Settings) -> Vec<String> {
    let mut errors = subscription_errors(settings);
    if settings.level() > PROTOCOL_LEVEL {
        errors.push(format!(
            "group.fixed.settings.level is above {PROTOCOL_LEVEL}; upgrade this sidecar first"
        ));
    }
    for (name, schedule) in &EngineSettings::decode(settings.classes.values()).schedules {
        errors.extend(schedule.validation_errors().iter().map(|error| format!("schedule {name}: {error}")));
    }
    let level = settings.lowest_written_level();
    for extensions in settings.classes.values().map(|class| &class.extensions) {
        for path in &extensions.snapshot_exclude {
            errors.extend(exclusion_error(path).map(|error| format!("snapshotExclude: {path:?} {error}")));
        }
        let Some(generator) = extensions.deterministic.as_ref().map(|hook| hook.generator) else { continue };
        if !is_valid_generator(generator, level) {
            errors.push(format!(
                "deterministic.generator: protocol level {level} has no generator {generator}"
            ));
        }
        if extensions.concurrency.is_some() && !Capability::TaskEntropy.is_in(generator) {
            errors.push("concurrency requires deterministic.generator 2 or later".into());
        }
    }
    errors
}

fn subscription_errors(settings: &Settings) -> Vec<String> {
    let all = || settings.classes.values().flat_map(|class| &class.extensions.subscriptions);
    let errors = all().flat_map(|(name, subscription)| {
        let is_unknown =
            subscription.class.as_ref().is_some_and(|class| !settings.classes.contains_key(class));
        let found = [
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
    use serde_json::json;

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
            "extensions":{"deterministic":{"generator":1},"concurrency":{"limit":8},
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
            "s: class must",
            "s: statuses",
        ] {
            assert!(errors.contains(part), "{errors}");
        }
    }

    #[test]
    fn settings_are_checked_at_the_level_at_which_they_are_written() {
        let errors = |level: Option<u32>, generator: u32| {
            let extensions = json!({"deterministic": {"generator": generator}, "ignoreFieldOrder": true});
            let settings = json!({
                "engine": {"namespace": "a", "name": "b"}, "cluster": "c", "level": level, "totals": {},
                "dedup": {"window": 1, "outcomes": 1, "outcomeBytes": 1},
                "classes": {"a": {"digest": "Outcome", "maxAttempts": 8, "extensions": extensions}},
            });
            settings_errors(&serde_json::from_value(settings).unwrap()).join("; ")
        };
        assert_eq!([errors(None, 7), errors(Some(21), 5)], ["", ""]);
        assert!(errors(None, 3).contains("level 22 has no generator 3"));
        assert!(errors(Some(PROTOCOL_LEVEL + 1), 7).contains("upgrade this sidecar"));
    }
}
