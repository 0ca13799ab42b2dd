//! Converts `spec.subscriptions` to their form in the log's settings.

use std::collections::BTreeSet;

use decree_crds::engine::DecisionEngineSpec;
use decree_crds::engine::agents::Agent;
use decree_crds::engine::enrich::Enrichment;
use decree_crds::engine::subscriptions::{Source, Subscription};
use decree_wire::pattern::may_match;
use decree_wire::subscription::{self as wire, MAX_HOPS};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::model::conditions::{ValidationErrors, format_names};
use crate::model::rules;
use crate::model::spec::Class;

const DEFAULT_MAX_BACKLOG: u64 = 1_000_000;

/// Validates the subscriptions, and adds each to the settings of the class whose events it selects.
pub(super) fn add(spec: &DecisionEngineSpec, classes: &mut [Class], errors: &mut ValidationErrors) {
    for subscription in &spec.subscriptions {
        let Subscription { name, from, to, .. } = subscription;
        let settings = settings(subscription);
        let filters = settings.filter_errors().into_iter().map(|error| format!("from.{error}"));
        let path = to.path.as_deref().and_then(wire::path_error).map(|error| format!("to.{error}"));
        for error in filters.chain(path).chain(reference_errors(spec, subscription)) {
            errors.require(false, format!("spec.subscriptions[{name}].{error}"));
        }
        if let Some(class) = classes.iter_mut().find(|class| class.name == from.class) {
            class.settings.extensions.subscriptions.insert(name.clone(), settings);
        }
    }
}

fn settings(Subscription { from, to, max_backlog, .. }: &Subscription) -> wire::Subscription {
    let mut settings = wire::Subscription {
        methods: from.methods.iter().map(|method| method.to_ascii_uppercase()).collect(),
        ..wire::Subscription::default()
    };
    settings.path_prefix.clone_from(&from.path_prefix);
    settings.any_spelling = from.path_prefix.is_some();
    // A malformed status becomes 0, which validation rejects.
    settings.statuses = from.statuses.iter().map(|status| status_range(status).unwrap_or_default()).collect();
    settings.types.clone_from(&from.types);
    if to.class.is_some() {
        settings.class = to.class.clone();
        settings.path = to.path.clone();
    } else {
        settings.max_backlog = Some(max_backlog.map_or(DEFAULT_MAX_BACKLOG, i64::unsigned_abs));
    }
    settings
}

fn status_range(status: &IntOrString) -> Option<(u16, u16)> {
    let text = match status {
        IntOrString::Int(number) => number.to_string(),
        IntOrString::String(text) => text.to_ascii_lowercase(),
    };
    let bound = |digits: &str| match text.strip_suffix("xx") {
        Some(class) => format!("{class}{digits}").parse::<u16>().ok(),
        None => text.parse().ok(),
    };
    bound("00").zip(bound("99"))
}

/// Checks that both ends exist, and that the other fields suit the receiver.
fn reference_errors(spec: &DecisionEngineSpec, subscription: &Subscription) -> Vec<String> {
    let Subscription { from, to, max_backlog, paused, .. } = subscription;
    let agent = |class: &String| spec.agents.iter().find(|agent| agent.class == *class);
    let mut errors = Vec::new();
    for (field, class) in [("from", Some(&from.class)), ("to", to.class.as_ref())] {
        if let Some(class) = class.filter(|class| agent(class).is_none()) {
            let known = format_names(spec.agents.iter().map(|agent| agent.class.as_str()));
            errors.push(format!("{field}.class {class} is not in spec.agents, which has {known}"));
        }
    }
    let unknown =
        to.upstream.as_ref().filter(|name| spec.upstreams.iter().all(|upstream| upstream.name != **name));
    errors.extend(unknown.map(|name| format!("to.upstream {name} is not in spec.upstreams")));
    let is_class = to.class.is_some();
    let replicates = to.class.as_ref().and_then(agent).map(|agent| agent.replicate.is_some());
    let mistakes = [
        (is_class == to.upstream.is_some(), "to must have exactly one of upstream and class"),
        (
            replicates == Some(true) && to.path.is_none(),
            "to.path is required, because a replicate class receives each event as a POST",
        ),
        (
            replicates == Some(false) && to.path.is_some(),
            "to.path must be removed, because an apply class receives events at its apply.path",
        ),
        (is_class && to.signing_secret.is_some(), "to.signingSecret applies only with to.upstream"),
        (is_class && to.content_mode.is_some(), "to.contentMode applies only with to.upstream"),
        (is_class && *paused == Some(true), "paused applies only with to.upstream"),
        (is_class && max_backlog.is_some(), "maxBacklog applies only with to.upstream"),
        (max_backlog.is_some_and(|bound| bound < 1), "maxBacklog must be at least 1"),
    ];
    errors.extend(mistakes.into_iter().filter(|(applies, _)| *applies).map(|(_, error)| error.to_owned()));
    errors
}

/// Names the subscriptions that form a cycle without any filter, if there are some.
pub fn subscription_warning(spec: &DecisionEngineSpec) -> Option<String> {
    let is_unfiltered = |Source { methods, path_prefix, statuses, types, .. }: &Source| {
        methods.is_empty() && path_prefix.is_none() && statuses.is_empty() && types.is_empty()
    };
    let edges: Vec<_> =
        spec.subscriptions.iter().filter(|subscription| is_unfiltered(&subscription.from)).collect();
    let cyclic = edges.iter().filter(|first| {
        let mut reached: BTreeSet<&String> = first.to.class.iter().collect();
        for edge in edges.iter().cycle().take(edges.len().pow(2)) {
            if reached.contains(&edge.from.class) {
                reached.extend(edge.to.class.as_ref());
            }
        }
        reached.contains(&first.from.class)
    });
    let names = format_names(cyclic.map(|subscription| subscription.name.as_str()));
    (!names.is_empty()).then(|| {
        format!(
            "spec.subscriptions has a cycle without a filter ({names}), so events can cause each other for {MAX_HOPS} \
             hops. Set from.types or from.pathPrefix."
        )
    })
}

/// Warns of each subscription whose events arrive where a client's request would be enriched.
///
/// An event is never enriched, so the application would take the sender's value for the enriched one.
pub fn enrichment_warnings(spec: &DecisionEngineSpec) -> Vec<String> {
    let warning = |Subscription { name, to, .. }: &Subscription| {
        let class = to.class.as_ref()?;
        let agent = spec.agents.iter().find(|agent| agent.class == *class)?;
        let skipped = enrichments_at(agent, to.path.as_deref())?;
        let fields = format_names(skipped.iter().map(|enrichment| enrichment.into.as_str()));
        (!skipped.is_empty()).then(|| {
            format!(
                "spec.subscriptions[{name}]: its events skip the enrich of class {class}, so they arrive with whatever \
                 the sender put in {fields}. Let the application get such values through recorded calls instead \
                 (docs/how-to/upstreams.md#record-calls)."
            )
        })
    };
    spec.subscriptions.iter().filter_map(warning).collect()
}

/// What a class adds to a client's command, or to its `POST` to `target`.
fn enrichments_at<'a>(agent: &'a Agent, target: Option<&str>) -> Option<&'a [Enrichment]> {
    if let Some(apply) = &agent.apply {
        return Some(&apply.enrich);
    }
    let path = target?.split('?').next()?;
    let first = agent.replicate.as_ref()?.rules.iter().find(|source| {
        let rule = rules::rule(source);
        rule.methods.iter().any(|method| method == "POST") && may_match(&rule.path_prefix, path)
    })?;
    Some(&first.enrich)
}
