//! Applies the flags of `decree dev` to an engine that will run on a cluster.

use anyhow::Result;
use serde_json::Value;

use super::options::{Options, Rule, SpecFlags};
use super::{implied, overrides, upstream_flags};

/// `spec` has one class. Returns what the user must still provide. No header's value is read or written.
pub(crate) fn apply(rules: &[Rule], flags: &SpecFlags, spec: &mut Value) -> Result<Vec<String>> {
    let mut options = Options::for_one_agent();
    options.replicate = rules.to_vec();
    options.fields = flags.clone();
    let class = &mut spec["agents"][0];
    implied::set_rules(&options, class);
    overrides::apply(flags, class)?;
    overrides::compare_files_by_default(class);
    if flags.state_check.is_some() {
        // Commands wait during a check, so the local interval is too short.
        if let Some(Value::Object(check)) = class.pointer_mut("/app/stateCheck") {
            check.remove("every");
        }
    }
    let effects = upstream_flags::apply(&options, spec, |_| true, |name| Some(name.to_owned()))?;
    let mut notes = Vec::new();
    for (secret, headers) in effects.secrets {
        let keys = headers.into_keys().collect::<Vec<_>>().join(", ");
        notes.push(format!("Create the Secret {secret} with a key for each of these headers: {keys}."));
    }
    for upstream in &flags.upstream {
        let name = &upstream.name;
        let url = &upstream.value;
        notes.push(format!(
            "Check that pods can reach {url}, and point the application to http://localhost:7070/v1/upstreams/{name}."
        ));
    }
    Ok(notes)
}
