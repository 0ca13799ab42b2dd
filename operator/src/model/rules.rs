//! Converts a class's replication rules, their exceptions and its stored headers to the sidecar's types.

use decree_crds::engine::agents::{self, Replicate};
use decree_wire::document::Rule;
use decree_wire::document::proxy_extensions::{Exception, ProxyExtensions, RuleExceptions};
use decree_wire::pattern::plain_prefix;

/// The rule as the proxy matches it.
pub(super) fn rule(rule: &agents::Rule) -> Rule {
    Rule { methods: methods(rule), path_prefix: prefix(rule) }
}

/// The rule's methods in upper case.
pub(super) fn methods(rule: &agents::Rule) -> Vec<String> {
    rule.methods.iter().map(|method| method.to_ascii_uppercase()).collect()
}

/// The rule's prefix without a final catch-all, so that sidecars that predate wildcards match it too.
pub(super) fn prefix(rule: &agents::Rule) -> String {
    plain_prefix(&rule.path_prefix).unwrap_or(&rule.path_prefix).to_owned()
}

/// `storeHeaders` and `rules[].except`.
pub(super) fn proxy_extensions(replicate: &Replicate) -> ProxyExtensions {
    let mut extensions = ProxyExtensions::default();
    extensions.store_headers.clone_from(&replicate.store_headers);
    if replicate.rules.iter().any(|rule| !rule.except.is_empty()) {
        let with_exceptions = |source: &agents::Rule| {
            RuleExceptions::new(rule(source), source.except.iter().map(exception).collect())
        };
        extensions.rules = replicate.rules.iter().map(with_exceptions).collect();
    }
    extensions
}

fn exception(source: &agents::Exception) -> Exception {
    let mut exception = Exception::default();
    exception.header.clone_from(&source.header);
    exception.json.clone_from(&source.json);
    exception.values.clone_from(&source.values);
    exception
}
