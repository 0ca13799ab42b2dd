//! Renders the Secret with the [defaults](crate::model::env_defaults) of injected runtime options.

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;

use super::metadata;
use crate::model::env_defaults::EnvDefaults;
use crate::model::spec::Engine;

pub(crate) fn secret(engine: &Engine, defaults: EnvDefaults) -> Secret {
    Secret {
        metadata: metadata(engine, &defaults.secret_name(&engine.name.name)),
        data: Some(defaults.variables.map(|variable| (variable.to_owned(), ByteString(Vec::new()))).into()),
        // The type is immutable, so the API server refuses to overwrite someone else's Secret of this name.
        type_: Some("decree.dev/env-defaults".into()),
        ..Secret::default()
    }
}
