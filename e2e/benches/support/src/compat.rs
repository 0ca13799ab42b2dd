//! Hidden functions that keep the names of release 0.4.0 compiling. Do not use them in new code.

use std::path::Path;

use anyhow::Result;
use decree_e2e::util::usage;
use serde_json::{Value, json};

use crate::rounds::MEMBERS;
use crate::sidecars::Group;

#[doc(hidden)]
impl Group {
    /// `features` has the optional features of the sidecar configuration, or is null.
    pub async fn start(sidecar: &Path, features: &Value) -> Result<Self> {
        Self::start_with(sidecar, MEMBERS, |config| with_features(config, features)).await
    }

    /// The resident memory of the largest sidecar.
    pub fn resident_mb(&self) -> Result<f64> {
        let mut largest = 0;
        for child in &self.children {
            largest = largest.max(usage::resident_kib(child.id())?);
        }
        Ok(usage::mb(largest))
    }
}

fn with_features(mut config: Value, features: &Value) -> Value {
    for (name, settings) in features.as_object().into_iter().flatten() {
        config[name] = settings.clone();
    }
    if features.get("conflictFree").is_some() {
        let settings = &mut config["group"]["fixed"]["settings"];
        settings["level"] = json!(3);
        settings["totals"] = json!({});
    }
    config
}
