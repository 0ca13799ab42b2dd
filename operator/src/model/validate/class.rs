//! Converts one entry of `spec.agents` into a validated class.

use decree_crds::engine::DecisionEngineSpec;
use decree_crds::engine::agents::{self, Agent, Digest, OnDivergence, OnPoison, Reads, Replicate};
use decree_wire::digest_ignore::is_pointer;
use decree_wire::document::batch::BatchLimits;
use decree_wire::document::proxy::{Authorize, Proxy};
use decree_wire::document::{Mode, Reads as WireReads, StateCheck};
use decree_wire::hook::{Capability, DEFAULT_GENERATOR, direct};
use decree_wire::pattern::{literal_head, plain_prefix};
use decree_wire::pod::port;
use decree_wire::receive::{Receive, ReceiveRule};
use decree_wire::settings::{
    ClassExtensions, ClassSettings, DigestOf, HookSettings, IdempotentRule, OutcomeRule,
};

use super::keys;
use crate::model::conditions::ValidationErrors;
use crate::model::duration::milliseconds;
use crate::model::feature_files::Server;
use crate::model::rules::{self, methods, prefix};
use crate::model::spec::{Class, Service};
use crate::model::{batch, quantity, sidecar_config::options};
use crate::model::{lent_headers, removed_spellings};

pub(super) fn class(agent: &Agent, digest_generation: u64, errors: &mut ValidationErrors) -> Option<Class> {
    let name = &agent.class;
    let app = &agent.app;
    let number = u16::try_from(app.port).unwrap_or(0);
    errors.require(
        number != 0 && !port::ALL.contains(&number),
        format!("spec.agents[{name}].app.port must be a valid port other than the sidecar's (7070 to 7073)"),
    );
    errors.require(
        !app.overdue_after.is_negative(),
        format!("spec.agents[{name}].app.overdueAfter must be positive"),
    );
    errors.require(
        options::stream_limits(app).is_valid(),
        format!("spec.agents[{name}].app.streamIdleTimeout and streamTimeout must be from 1s to 24h"),
    );
    let mode = match (&agent.replicate, &agent.apply) {
        (Some(replicate), None) => Mode::Replicate {
            rules: replicate.rules.iter().map(rules::rule).collect(),
            reads: match replicate.reads {
                None | Some(Reads::Acknowledged) => WireReads::Acknowledged,
                Some(Reads::Local) => WireReads::Local,
                Some(Reads::Barrier) => WireReads::Barrier,
            },
        },
        (None, Some(apply)) => Mode::Apply { path: apply.path.clone() },
        (Some(_), Some(_)) | (None, None) => {
            errors
                .require(false, format!("spec.agents[{name}] must have exactly one of replicate and apply"));
            return None;
        }
    };
    let service = agent.replicate.as_ref().and_then(|replicate| replicate.service.as_ref());
    let service = service.map(|service| Service {
        name: service.name.clone(),
        port: u16::try_from(service.port).unwrap_or(0),
    });
    errors.require(
        service.as_ref().is_none_or(|service| service.port != 0),
        format!("spec.agents[{name}].replicate.service.port must be a valid port"),
    );
    let state_check = state_check(agent, errors);
    check_volume_check(agent, errors);
    let proxy = agent.replicate.as_ref().map_or_else(Proxy::default, |replicate| proxy(name, replicate));
    let capture_settings = rules::capture_settings(agent);
    if let Some(authorize) = agent.replicate.as_ref().and_then(|replicate| replicate.authorize.as_ref()) {
        let has_endpoint = authorize.path.is_some() || authorize.url.is_some();
        let has_headers = !authorize.identity_headers.is_empty() || !authorize.credential_headers.is_empty();
        errors.require(
            authorize.jwt.is_none() || !(has_endpoint || has_headers),
            format!(
                "spec.agents[{name}].replicate.authorize.jwt cannot be combined with path, url, identityHeaders or \
                 credentialHeaders"
            ),
        );
        errors.require(
            !authorize.anyone || *authorize == decree_crds::engine::authorize::Authorize::anyone(),
            format!("spec.agents[{name}].replicate.authorize.anyone cannot be combined with another field"),
        );
    }
    if let Some(error) = lent_headers::error(agent) {
        errors.require(false, error);
    }
    for header in proxy.authorize.iter().flat_map(|authorize| &authorize.identity_headers) {
        errors.require(
            !capture_settings.stores(header),
            format!(
                "spec.agents[{name}].replicate.storeHeaders cannot have {header:?}, which is in \
                 authorize.identityHeaders and is never taken from the client"
            ),
        );
    }
    for error in [proxy.validation_errors(), capture_settings.validation_errors()].concat() {
        errors.require(false, format!("spec.agents[{name}].replicate.{error}"));
    }
    let batch = batch::limits(agent);
    if let Some(Err(error)) = batch.map(BatchLimits::validate) {
        errors.require(false, format!("spec.agents[{name}].apply.batch.{error}"));
    }
    // Replicas form different batches, and a hook sees only whole requests.
    errors.require(
        batch.is_none() || app.deterministic.is_none(),
        format!("spec.agents[{name}].app.deterministic cannot be combined with apply.batch"),
    );
    let mut settings = settings(agent, digest_generation);
    settings.extensions.deterministic = hook(agent, errors);
    settings.extensions.receive = receive(agent, errors);
    settings.extensions.concurrency = keys::concurrency(agent, errors);
    for pointer in settings.extensions.digest_ignore.iter().flatten() {
        errors.require(
            is_pointer(pointer),
            format!(
                "spec.agents[{name}].replicate.rules[].digestIgnore must have JSON pointers such as /elapsed, not \
                 {pointer:?}"
            ),
        );
    }
    for pointer in &app.state_check_ignore {
        errors.require(
            is_pointer(pointer),
            format!("spec.agents[{name}].app.stateCheckIgnore must have JSON pointers, not {pointer:?}"),
        );
    }
    Some(Class {
        name: name.clone(),
        port: number,
        health_path: app.health.as_ref().map(|health| health.path.clone()),
        overdue_after: app.overdue_after.into(),
        mode,
        batch,
        deliver_headers: app.deliver_headers.as_ref().map(|headers| headers.secret.name.clone()),
        service,
        isolate: agent.isolates(),
        isolates_by_default: agent.replicate.as_ref().is_some_and(|replicate| replicate.isolate.is_none()),
        skips: app.on_poison == OnPoison::Skip,
        rebuilds_diverged: app.on_divergence == Some(OnDivergence::Rebuild),
        hands_over: agent.hands_over(),
        state_check,
        proxy,
        settings,
    })
}

fn state_check(agent: &Agent, errors: &mut ValidationErrors) -> Option<StateCheck> {
    if removed_spellings::check_of_volume(&agent.app).is_some() {
        return None; // That has an error of its own.
    }
    let class = format!("spec.agents[{}]", agent.class);
    let spec = agent.app.state_check.as_ref()?;
    let check = StateCheck { path: spec.path.clone(), every_ms: milliseconds(spec.every) };
    errors.require(
        check.is_valid(),
        format!("{class}.app.stateCheck must have a valid path and an interval of at least 1s"),
    );
    errors.require(
        agent.app.volume_check.is_none(),
        format!("{class}.app.volumeCheck contradicts app.stateCheck, so remove one of them"),
    );
    Some(check)
}

fn check_volume_check(agent: &Agent, errors: &mut ValidationErrors) {
    let Some(check) = &agent.app.volume_check else { return };
    let class = format!("spec.agents[{}]", agent.class);
    errors.require(agent.has_volume(), format!("{class}.app.volumeCheck requires snapshot.volume"));
    errors.require(
        check.every.is_none_or(|every| milliseconds(every) >= 1000),
        format!("{class}.app.volumeCheck.every must be at least 1s"),
    );
}

/// Checks `enrich` in every class, which may refer to `spec.upstreams`.
pub(super) fn check_enrichments(spec: &DecisionEngineSpec, errors: &mut ValidationErrors) {
    let upstreams: Vec<_> = spec.upstreams.iter().map(|upstream| upstream.name.as_str()).collect();
    for agent in &spec.agents {
        let mode = if agent.apply.is_some() { "apply" } else { "replicate" };
        for error in rules::capture_settings(agent).enrichment_errors(&upstreams) {
            errors.require(false, format!("spec.agents[{}].{mode}.{error}", agent.class));
        }
    }
}

fn proxy(class: &str, replicate: &Replicate) -> Proxy {
    let endpoint =
        replicate.authorize.as_ref().filter(|authorize| authorize.jwt.is_none() && !authorize.anyone);
    let authorize = endpoint.map(|authorize| Authorize {
        path: authorize.path.clone(),
        url: authorize.url.clone(),
        tls: authorize.tls.as_ref().map(|tls| Server::Authorize(class).tls_files(tls)),
        identity_headers: authorize.identity_headers.clone(),
        credential_headers: authorize.credential_headers.clone(),
    });
    let anyone_may_write = replicate.authorize.as_ref().is_some_and(|authorize| authorize.anyone);
    Proxy {
        order_forms: replicate.order_forms,
        max_body_bytes: max_body(replicate),
        authorize,
        anyone_may_write,
    }
}

/// `maxBodySize` in bytes. An unparsable value becomes 0, which validation rejects.
pub(super) fn max_body(replicate: &Replicate) -> Option<usize> {
    let bytes = quantity::bytes(replicate.max_body_size.as_ref()?);
    Some(bytes.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(0))
}

/// The prefix and the value of a flag that is matched without wildcards: `idempotent` or `compact`. A rule with
/// a parameter turns the flag off for everything that it might match.
pub(super) fn literal_flag(rule: &agents::Rule, flag: bool) -> (String, bool) {
    (literal_head(&rule.path_prefix).to_owned(), flag && plain_prefix(&rule.path_prefix).is_some())
}

/// The settings that must be identical on every replica of the class.
fn settings(agent: &Agent, digest_generation: u64) -> ClassSettings {
    let rules = agent.replicate.as_ref().map_or(&[][..], |replicate| &replicate.rules);
    let idempotent_rules = rules.iter().map(|rule| {
        let (path_prefix, idempotent) = literal_flag(rule, rule.idempotent);
        IdempotentRule { methods: methods(rule), path_prefix, idempotent }
    });
    let outcome_rule = |rule| OutcomeRule {
        methods: methods(rule),
        path_prefix: prefix(rule),
        digest: rule.digest.map(digest),
        final_statuses: statuses(&rule.final_statuses),
    };
    let mut extensions = ClassExtensions {
        starts_now: agent.starts_now(),
        handover: agent.handover().is_some(),
        ..ClassExtensions::default()
    };
    extensions.state_ignore.clone_from(&agent.app.state_check_ignore);
    if rules.iter().any(|rule| !rule.digest_ignore.is_empty()) {
        extensions.digest_ignore = rules.iter().map(|rule| rule.digest_ignore.clone()).collect();
    }
    ClassSettings {
        digest: digest(agent.digest),
        max_attempts: u32::try_from(agent.app.max_attempts).unwrap_or(1),
        idempotent: agent.apply.as_ref().is_some_and(|apply| apply.idempotent),
        idempotent_rules: if rules.iter().any(|rule| rule.idempotent) {
            idempotent_rules.collect()
        } else {
            Vec::new()
        },
        rules: rules.iter().map(outcome_rule).collect(),
        final_statuses: agent.apply.as_ref().map_or_else(Vec::new, |apply| statuses(&apply.final_statuses)),
        digest_generation,
        extensions,
    }
}

fn receive(agent: &Agent, errors: &mut ValidationErrors) -> Option<Receive> {
    let spec = agent.receive.as_ref()?;
    let mut receive = Receive::default();
    errors.require(
        spec.types.iter().all(|kind| !kind.contains('*')),
        format!("spec.agents[{}].receive.types must have whole types, without wildcards", agent.class),
    );
    receive.types.clone_from(&spec.types);
    receive.any_spelling = !spec.rules.is_empty();
    receive.rules = spec.rules.iter().map(request_rule).collect();
    Some(receive)
}

fn request_rule(spec: &decree_crds::engine::receive::ReceiveRule) -> ReceiveRule {
    let mut rule = ReceiveRule::default();
    rule.methods.clone_from(&spec.methods);
    rule.path_prefix.clone_from(&spec.path_prefix);
    rule
}

fn statuses(numbers: &[i32]) -> Vec<u16> {
    numbers.iter().filter_map(|number| u16::try_from(*number).ok()).collect()
}

fn digest(digest: Digest) -> DigestOf {
    match digest {
        Digest::Outcome => DigestOf::Outcome,
        Digest::Status => DigestOf::Status,
        Digest::None => DigestOf::None,
    }
}

/// A class that names no generator gets the newest here. The planner may keep the one in its log instead.
fn hook(agent: &Agent, errors: &mut ValidationErrors) -> Option<HookSettings> {
    let spec = agent.app.deterministic.as_ref()?;
    let generator = spec.generator;
    errors.require(
        matches!(generator, None | Some(2 | 4..=8)),
        format!("spec.agents[{}].app.deterministic.generator must be 2, or 4 to 8", agent.class),
    );
    let mut hook = HookSettings {
        detached: spec.detached.iter().map(request_rule).collect(),
        generator: generator.map_or(DEFAULT_GENERATOR, i32::unsigned_abs),
        ..HookSettings::default()
    };
    for address in spec.allow_direct.iter().filter(|address| !direct::is_address(address)) {
        let field = format!("spec.agents[{}].app.deterministic.allowDirect", agent.class);
        errors.require(
            false,
            format!("{field} must have a host and a port, such as sts.amazonaws.com:443, not {address:?}"),
        );
    }
    errors.require(
        spec.allow_direct.join(" -").len() <= direct::MAX_LIST,
        format!(
            "spec.agents[{}].app.deterministic.allowDirect must fit in {} bytes",
            agent.class,
            direct::MAX_LIST
        ),
    );
    if Capability::AllCalls.is_in(hook.generator) {
        hook.direct.allowed.clone_from(&spec.allow_direct);
    }
    Some(hook)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn class_of(replicate: &str) -> Result<Class, String> {
        let yaml = format!("{{class: a, app: {{port: 80}}, replicate: {replicate}}}");
        let mut errors = ValidationErrors::default();
        let class = class(&serde_yaml::from_str(&yaml).unwrap(), 0, &mut errors);
        errors.into_message().map_or_else(|| Ok(class.unwrap()), Err)
    }

    #[test]
    fn a_class_can_choose_generator_2_or_4_to_8() {
        let validated = |generator: &str| {
            let app = format!("{{port: 80, deterministic: {{runtime: Node, generator: {generator}}}}}");
            let agent = serde_yaml::from_str(&format!("{{class: a, app: {app}}}")).unwrap();
            let mut errors = ValidationErrors::default();
            let settings = hook(&agent, &mut errors).unwrap();
            errors.into_message().map_or(Ok(settings.generator), Err)
        };
        assert_eq!(["null", "2", "4", "5", "6", "7", "8"].map(validated), [8, 2, 4, 5, 6, 7, 8].map(Ok));
        assert!(validated("3").unwrap_err().contains("generator must be 2, or 4 to 8"));
        for address in ["db", "https://db:443", "*.db:443", "a b:1"] {
            let message = validated(&format!("8, allowDirect: ['{address}']")).unwrap_err();
            assert!(message.contains("such as sts.amazonaws.com:443"), "{message}");
        }
        assert_eq!(validated("8, allowDirect: ['a_b:443', '[::1]:25']"), Ok(8));
    }

    #[test]
    fn batch_limits_have_defaults_and_a_range() {
        let limits = |batch: &str| {
            let yaml = format!("{{class: a, app: {{port: 80}}, apply: {{path: /, batch: {batch}}}}}");
            let mut errors = ValidationErrors::default();
            let class = class(&serde_yaml::from_str(&yaml).unwrap(), 0, &mut errors);
            errors.into_message().map_or_else(|| Ok(class.unwrap().batch.unwrap().to_string()), Err)
        };
        assert_eq!(limits("{}").unwrap(), "100,262144");
        assert_eq!(limits("{maxCommands: 5, maxBytes: 64Ki}").unwrap(), "5,65536");
        assert_eq!(limits("{maxBytes: 1000}").unwrap(), "100,1000");
        for size in ["2Mi", "0", "large"] {
            let error = limits(&format!("{{maxBytes: {size}}}")).unwrap_err();
            assert!(error.contains("spec.agents[a].apply.batch.maxBytes"), "{error}");
        }
    }

    #[test]
    fn rules_are_normalized_and_a_parameter_is_never_idempotent() {
        let class = class_of(
            "{rules: [{methods: [put], pathPrefix: '/v1/*', idempotent: true},
                      {methods: [Post], pathPrefix: '/users/{id}/x', idempotent: true}]}",
        )
        .unwrap();
        let Mode::Replicate { rules, .. } = &class.mode else { panic!("{class:?}") };
        let rules: Vec<_> = rules.iter().map(|rule| (&*rule.methods[0], &*rule.path_prefix)).collect();
        assert_eq!(rules, [("PUT", "/v1/"), ("POST", "/users/{id}/x")]);
        let idempotent = class.settings.idempotent_rules.iter();
        let idempotent: Vec<_> = idempotent.map(|rule| (&*rule.path_prefix, rule.idempotent)).collect();
        assert_eq!(idempotent, [("/v1/", true), ("/users/", false)]);
    }

    #[test]
    fn stored_headers_and_exceptions_that_cannot_work_are_rejected() {
        for (replicate, field) in [
            ("{rules: [], storeHeaders: [Connection]}", "storeHeaders"),
            (
                "{rules: [], storeHeaders: [x-user], authorize: {path: /, identityHeaders: [X-User]}}",
                "storeHeaders",
            ),
            ("{rules: [{methods: [POST], pathPrefix: /, except: [{in: [a]}]}]}", "rules[].except[]"),
        ] {
            let error = class_of(replicate).unwrap_err();
            assert!(error.starts_with(&format!("spec.agents[a].replicate.{field} ")), "{error}");
        }
    }

    #[test]
    fn jwt_settings_that_cannot_work_are_rejected() {
        let convert = |jwt: &str, other: &str| {
            class_of(&format!("{{rules: [], authorize: {{jwt: {{audiences: [a], {jwt}}}, {other}}}}}"))
        };
        let tls = "tls: {caSecret: {name: ca}}";
        assert_eq!(convert("subjects: ['system:serviceaccount:a:*']", "").unwrap().proxy.authorize, None);
        convert("subjects: [bob], issuer: id, jwksUrl: 'https://id/keys?p=1'", tls).unwrap();
        for (jwt, other, expected) in [
            ("subjects: []", "", "subjects must list"),
            ("subjects: [bob]", "", "must be system:serviceaccount:NAMESPACE:NAME"),
            ("subjects: ['system:serviceaccount:*:a']", "", "only at the end"),
            ("subjects: ['*'], issuer: id", "", "issuer must be http"),
            ("subjects: ['*'], jwksUrl: 'https://id'", "", "requires issuer"),
            ("subjects: ['*'], subjectHeader: Cookie", "", "must not be Cookie"),
            ("subjects: ['*']", tls, "tls requires"),
            ("subjects: ['*']", "path: /check", "cannot be combined"),
            ("subjects: ['*']", "credentialHeaders: [X-Key]", "cannot be combined"),
        ] {
            let error = convert(jwt, other).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn exceptions_are_listed_with_exactly_the_rules_of_the_class() {
        let replicate = "{rules: [{methods: [put], pathPrefix: '/v1/*'},
                                  {methods: [post], pathPrefix: /mcp, except: [{json: /method, in: [ping]}]}]}";
        let Mode::Replicate { rules: expected, .. } = class_of(replicate).unwrap().mode else { panic!() };
        let agent = format!("{{class: a, app: {{port: 80}}, replicate: {replicate}}}");
        let listed = rules::capture_settings(&serde_yaml::from_str(&agent).unwrap()).rules;
        assert!(listed.iter().map(|listed| &listed.rule).eq(&expected), "{listed:?}");
        assert_eq!((listed[0].except.len(), listed[1].except[0].json.as_deref()), (0, Some("/method")));
    }

    #[test]
    fn enrichments_are_checked_in_both_modes_against_the_engines_upstreams() {
        let errors = |enrich: &str| {
            let yaml = format!(
                "{{upstreams: [{{name: fraud, url: 'http://fraud'}}], agents: [
                  {{class: a, app: {{port: 80}}, apply: {{path: /, enrich: {enrich}}}}},
                  {{class: b, app: {{port: 80}}, replicate: {{rules: [{{methods: [PUT], pathPrefix: /x}},
                    {{methods: [POST], pathPrefix: /, enrich: {enrich}}}]}}}}]}}"
            );
            let mut errors = ValidationErrors::default();
            check_enrichments(&serde_yaml::from_str(&yaml).unwrap(), &mut errors);
            errors.into_message()
        };
        let valid =
            "[{into: /id, generate: UUID}, {into: /risk, upstream: fraud, path: /a, defaultJson: 'null'}]";
        assert_eq!(errors(valid), None);
        let message = errors("[{into: /risk, upstream: frod}]").unwrap();
        for field in ["spec.agents[a].apply.enrich[0]", "spec.agents[b].replicate.rules[1].enrich[0]"] {
            assert!(message.contains(&format!("{field}.upstream must be")), "{message}");
        }
    }

    #[test]
    fn the_body_size_is_a_quantity_of_at_most_16_mebibytes() {
        let size = |size: &str| class_of(&format!("{{rules: [], maxBodySize: {size}}}"));
        assert_eq!(size("16Mi").unwrap().proxy.max_body(), 16 << 20);
        assert_eq!(size("3000000").unwrap().proxy.max_body(), 3_000_000);
        for invalid in ["17Mi", "0", "3MB"] {
            assert!(size(invalid).unwrap_err().starts_with("spec.agents[a].replicate.maxBodySize must be"));
        }
    }
}
