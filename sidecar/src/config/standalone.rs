//! Gives a handwritten configuration the defaults that the operator otherwise fills in. No I/O.

use decree_wire::document::Document;
use decree_wire::document::snapshots::Source;

/// Changes only a configuration with static membership.
pub(super) fn add_defaults(document: &mut Document) {
    let Some(fixed) = document.group.as_mut().and_then(|group| group.fixed.as_mut()) else { return };
    if document.restrict_local_api == Some(false) {
        document.local_api = None;
    } else {
        document.local_api.get_or_insert_default();
    }

    // An imported class has a state already.
    let snapshots = document.features.snapshots.iter().filter(|_| document.import.is_none());
    for (name, source) in snapshots.flat_map(|snapshots| &snapshots.sources) {
        let has_own_start = document.each_pod.contains(name) || document.start_now.contains(name);
        if matches!(source, Source::Http { .. } | Source::Volume {})
            && !has_own_start
            && let Some(class) = fixed.settings.classes.get_mut(name)
        {
            class.extensions.awaits_origin = true;
            document.state_sharing.entry(name.clone()).or_default().first_start = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::document::group::{Fixed, Group};
    use decree_wire::group::Durability;
    use decree_wire::position::Incarnation;
    use decree_wire::settings::{ClassSettings, Settings};
    use serde_json::{Value, json};

    use super::*;

    fn completed(keys: &Value) -> Document {
        let classes = ["files", "commands"].map(|name| (name.to_owned(), ClassSettings::default())).into();
        let fixed = Fixed {
            incarnation: Incarnation("first".into()),
            members: Vec::new(),
            settings: Settings { classes, ..Settings::default() },
            update_settings: false,
            durability: Durability::Quorum,
        };
        let group = Group { fixed: Some(fixed), ..Group::default() };
        let mut text = json!(Document { group: Some(group), ..Document::default() });
        text["snapshots"] =
            json!({"sources": {"files": {"volume": {}}, "commands": {"commands": {"rules": []}}}});
        text.as_object_mut().unwrap().extend(keys.as_object().unwrap().clone());
        let mut document = serde_json::from_value(text).unwrap();
        add_defaults(&mut document);
        document
    }

    #[test]
    fn the_local_api_is_restricted_unless_the_file_opens_it() {
        assert!(completed(&json!({})).local_api.is_some());
        assert!(completed(&json!({"restrictLocalApi": false})).local_api.is_none());
        let opened = completed(&json!({"localApi": {"decisions": ["files"]}})).local_api.unwrap();
        assert_eq!(opened.decisions, ["files"]);
    }

    #[test]
    fn only_a_class_that_can_load_a_snapshot_shares_its_first_start() {
        for (keys, expected) in [
            (json!({}), &["files"][..]),
            (json!({"eachPod": ["files"]}), &[]),
            (json!({"startNow": ["files"]}), &[]),
            (json!({"import": {}}), &[]),
        ] {
            let document = completed(&keys);
            let mut classes = document.group.unwrap().fixed.unwrap().settings.classes;
            classes.retain(|_, class| class.extensions.awaits_origin);
            assert_eq!(Vec::from_iter(classes.keys()), expected, "{keys}");
            assert_eq!(Vec::from_iter(document.state_sharing.keys()), expected, "{keys}");
        }
    }
}
