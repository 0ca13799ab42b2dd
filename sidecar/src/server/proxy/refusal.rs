//! Refuses the writes that the class's settings do not cover, and names the line that would.

use decree_wire::shown::truncate;
use http::{StatusCode, Uri};

use crate::agent::Agent;
use crate::server::problem::Problem;

/// The problem for a write with `method` that matches no rule.
pub(super) fn without_rule(agent: &Agent, method: &str, uri: &Uri) -> Problem {
    let method = truncate(method);
    let path = truncate(uri.path());
    let is_plain = path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._~%-".contains(&byte));
    let prefix = if is_plain { path.clone() } else { serde_json::Value::from(path.as_str()).to_string() };
    let detail = format!(
        "{method} {path} was refused, because it matches no rule and would reach only one pod. If it changes state, add \
         {{methods: [{method}], pathPrefix: {prefix}}} to agents[].replicate.rules. If it only reads, add that to \
         replicate.passThrough."
    );
    agent.features().traffic.count_unmatched_write();
    refuse(agent, "no-rule", "this write matches no rule", detail)
}

/// The problem for a write whose credentials are in the headers `names`.
pub(super) fn with_credentials(agent: &Agent, method: &str, uri: &Uri, names: &[String]) -> Problem {
    let names = names.join(", ");
    let detail = format!(
        "{} {} was refused, because no setting covers its credentials. If the application checks them, set \
         agents[].replicate.storeHeaders: [{names}], and the log will hold them. If it does not need them, set \
         replicate.dropHeaders: [{names}].",
        truncate(method),
        truncate(uri.path())
    );
    refuse(agent, "credentials-not-covered", "this write has credentials that cannot be delivered", detail)
}

fn refuse(agent: &Agent, name: &str, title: &'static str, detail: String) -> Problem {
    let features = agent.features();
    features.traffic.refused_write(&detail, features.capture_settings());
    Problem::new(StatusCode::BAD_REQUEST, name, title, detail)
}
