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
    overrides::allow_direct(flags, spec);
    let apply_upstreams = |options: &Options, spec: &mut Value| {
        upstream_flags::apply(options, spec, |_| true, |name| Some(name.to_owned()))
    };
    let mut notes = Vec::new();
    // On a cluster, a routed call goes only to the origin that the application names.
    for (name, url) in apply_upstreams(&options, &mut spec.clone())?.stand_ins {
        options.fields.upstream.retain(|flag| flag.name != name);
        notes.push(format!("Upstream {name} leads to the URL that the application calls, and not to {url}."));
    }
    let effects = apply_upstreams(&options, spec)?;
    for (secret, headers) in effects.secrets {
        let keys = headers.into_keys().collect::<Vec<_>>().join(", ");
        notes.push(format!("Create the Secret {secret} with a key for each of these headers: {keys}."));
    }
    for url in effects.routed.values() {
        notes.push(format!(
            "Check that pods can reach {url}. If that needs a proxy, set HTTPS_PROXY in sidecar.env."
        ));
    }
    for upstream in options.fields.upstream.iter().filter(|flag| !effects.routed.contains_key(&flag.name)) {
        let name = &upstream.name;
        let url = &upstream.value;
        notes.push(format!(
            "Check that pods can reach {url}, and point the application to http://localhost:7070/v1/upstreams/{name}."
        ));
    }
    Ok(notes)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_recorded_url_is_deployed_without_its_stand_in() {
        let flags = "--deterministic=node --record=https://llm --upstream=llm=http://127.0.0.1:81 --allow-direct=sts:443 app";
        let options = Options::of(&flags.split(' ').collect::<Vec<_>>()).unwrap();
        let mut spec = json!({"agents": [{"class": "app"}]});
        let notes = apply(&[], &options.fields, &mut spec).unwrap().join(" ");
        let upstream = json!({
            "name": "llm", "url": "https://llm", "matchUrl": "https://llm", "record": true, "stream": true,
            "timeout": "10m", "useProxy": true,
        });
        assert_eq!(spec["upstreams"], json!([upstream]));
        assert_eq!(spec["agents"][0]["app"]["deterministic"]["allowDirect"], json!(["sts:443"]));
        assert!(notes.contains("not to http://127.0.0.1:81") && !notes.contains("/v1/upstreams"), "{notes}");
    }
}
