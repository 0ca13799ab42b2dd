//! The log's settings in unit tests.

use decree_wire::PROTOCOL_LEVEL;
use decree_wire::position::EngineName;
use decree_wire::settings::{ClassSettings, Settings};

/// The settings that the operator gives a new engine `shop/policy` with these classes, in the cluster `c`.
pub(crate) fn settings(classes: &[&str]) -> Settings {
    Settings {
        engine: EngineName { namespace: "shop".into(), name: "policy".into() },
        cluster: "c".into(),
        level: Some(PROTOCOL_LEVEL),
        classes: classes.iter().map(|name| ((*name).to_owned(), class())).collect(),
        ..Settings::default()
    }
}

/// The settings that the operator gives a class without options.
pub(crate) fn class() -> ClassSettings {
    let mut class = ClassSettings::default();
    class.extensions.ignore_field_order = true;
    class
}
