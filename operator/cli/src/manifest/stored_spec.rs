//! Converts a spec that an earlier release stored in an export or a state directory to today's fields.

use std::time::Duration;

use decree_wire::file_state::VOLUME;
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// With this interval, a state check of the volume also ran under load.
const UNDER_LOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Leaves a malformed `spec` for the validation to report.
pub(crate) fn migrate(spec: &mut Value) {
    let classes = spec.get_mut("agents").and_then(Value::as_array_mut);
    for class in classes.into_iter().flatten() {
        if let Some(Value::Object(app)) = class.get_mut("app") {
            convert_state_check(app);
        }
    }
}

/// Replaces `stateCheck.path: volume` with `volumeCheck`. A class that has both had to give them the same meaning.
fn convert_state_check(app: &mut Map<String, Value>) {
    let Some(old) = app.get("stateCheck").filter(|check| check["path"] == VOLUME) else { return };
    let mut check = json!({});
    if let Some(every) = old.get("every") {
        check["every"] = every.clone();
        if kube::core::Duration::deserialize(every)
            .is_ok_and(|every| Duration::from(every) == UNDER_LOAD_INTERVAL)
        {
            check["underLoad"] = true.into();
        }
    }
    app.remove("stateCheck");
    app.entry("volumeCheck").or_insert(check);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_check_of_the_volume_becomes_a_volume_check_with_the_same_meaning() {
        let old = |every| json!({"path": "volume", "every": every});
        for (stored, expected) in [
            (json!({"stateCheck": {"path": "volume"}}), json!({"volumeCheck": {}})),
            (json!({"stateCheck": old("10s")}), json!({"volumeCheck": {"every": "10s"}})),
            (json!({"stateCheck": old("1s")}), json!({"volumeCheck": {"every": "1s", "underLoad": true}})),
            (
                json!({"stateCheck": old("1000ms")}),
                json!({"volumeCheck": {"every": "1000ms", "underLoad": true}}),
            ),
            (json!({"stateCheck": old("10s"), "volumeCheck": {}}), json!({"volumeCheck": {}})),
            (json!({"stateCheck": {"path": "/volume"}}), json!({"stateCheck": {"path": "/volume"}})),
            (json!("malformed"), json!("malformed")),
        ] {
            let mut spec = json!({"agents": [{"app": stored}]});
            migrate(&mut spec);
            assert_eq!(spec, json!({"agents": [{"app": expected}]}));
        }
    }
}
