//! Renders the Secret with the [defaults](crate::model::env_defaults) of an injected `NODE_OPTIONS`.

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;

use super::metadata;
use crate::model::env_defaults::{VARIABLES, name};
use crate::model::spec::Engine;

pub(crate) fn secret(engine: &Engine) -> Secret {
    Secret {
        metadata: metadata(engine, &name(&engine.name.name)),
        data: Some(VARIABLES.map(|variable| (variable.to_owned(), ByteString(Vec::new()))).into()),
        // The type is immutable, so the API server refuses to overwrite someone else's Secret of this name.
        type_: Some("decree.dev/env-defaults".into()),
        ..Secret::default()
    }
}
