//! Converts a class's replication rules, their exceptions, its stored headers, its enrichments and its JWT settings to
//! the sidecar's types.

use decree_crds::engine::agents::{self, Agent, Replicate};
use decree_crds::engine::enrich;
use decree_wire::document::Rule;
use decree_wire::document::capture::{Cancellation, CaptureSettings, Exception, RuleExceptions};
use decree_wire::document::enrich::{Enrichment, Generate};
use decree_wire::document::jwt::Jwt;
use decree_wire::pattern::plain_prefix;

use crate::model::duration::milliseconds;
use crate::model::feature_files::Server;

/// The rule as the proxy matches it.
pub(super) fn rule(rule: &agents::Rule) -> Rule {
    Rule { methods: methods(rule), path_prefix: prefix(rule) }
}

/// The rule's methods in upper case.
pub(super) fn methods(rule: &agents::Rule) -> Vec<String> {
    rule.methods.iter().map(|method| method.to_ascii_uppercase()).collect()
}

/// The rule's prefix without a final catch-all, which is how the log's settings store it.
pub(super) fn prefix(rule: &agents::Rule) -> String {
    plain_prefix(&rule.path_prefix).unwrap_or(&rule.path_prefix).to_owned()
}

/// The class's entry in the configuration's `proxies`.
pub(super) fn capture_settings(agent: &Agent) -> CaptureSettings {
    let mut settings = agent.replicate.as_ref().map(proxy_settings).unwrap_or_default();
    settings.enrich = agent.apply.iter().flat_map(|apply| &apply.enrich).map(enrichment).collect();
    settings.jwt = jwt(agent);
    settings
}

fn jwt(agent: &Agent) -> Option<Jwt> {
    let authorize = agent.replicate.as_ref()?.authorize.as_ref()?;
    let source = authorize.jwt.clone()?;
    let jwt = Jwt {
        audiences: source.audiences,
        subjects: source.subjects,
        issuer: source.issuer,
        jwks_url: source.jwks_url,
        subject_header: source.subject_header,
        tls: authorize.tls.as_ref().map(|tls| Server::Authorize(&agent.class).tls_files(tls)),
    };
    Some(jwt)
}

/// `storeHeaders`, `dropHeaders`, `passThrough`, and each rule's exceptions, enrichments and cancellations.
pub(super) fn proxy_settings(replicate: &Replicate) -> CaptureSettings {
    let mut settings = CaptureSettings::default();
    settings.store_headers.clone_from(&replicate.store_headers);
    settings.drop_headers.clone_from(&replicate.drop_headers);
    let passing = |source: &agents::PassThrough| {
        let agents::PassThrough { methods, path_prefix } = source.clone();
        rule(&agents::Rule { methods, path_prefix, ..Default::default() })
    };
    settings.pass_through = replicate.pass_through.iter().map(passing).collect();
    let is_extended = |rule: &agents::Rule| {
        !rule.except.is_empty() || !rule.enrich.is_empty() || cancellation(rule) != Cancellation::default()
    };
    if replicate.rules.iter().any(is_extended) {
        let extended = |source: &agents::Rule| {
            let mut listed = RuleExceptions::new(rule(source), source.except.iter().map(exception).collect());
            listed.enrich = source.enrich.iter().map(enrichment).collect();
            listed.cancellation = cancellation(source);
            listed
        };
        settings.rules = replicate.rules.iter().map(extended).collect();
    }
    settings
}

fn cancellation(rule: &agents::Rule) -> Cancellation {
    Cancellation {
        cancels: rule.cancels,
        cancels_any_caller: rule.cancels_any_caller,
        cancel_on_disconnect_ms: rule.cancel_on_disconnect.map(milliseconds),
    }
}

fn exception(source: &agents::Exception) -> Exception {
    let mut exception = Exception::default();
    exception.header.clone_from(&source.header);
    exception.json.clone_from(&source.json);
    exception.values.clone_from(&source.values);
    exception
}

fn enrichment(source: &enrich::Enrichment) -> Enrichment {
    let mut enrichment = Enrichment::default();
    enrichment.into.clone_from(&source.into);
    enrichment.generate = source.generate.map(|generate| match generate {
        enrich::Generate::Uuid => Generate::Uuid,
        enrich::Generate::Time => Generate::Time,
    });
    enrichment.upstream.clone_from(&source.upstream);
    enrichment.path.clone_from(&source.path);
    enrichment.default_json.clone_from(&source.default_json);
    enrichment
}
