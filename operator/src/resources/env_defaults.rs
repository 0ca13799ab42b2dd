//! Renders the Secret that gives empty defaults to the variables to which an injected `NODE_OPTIONS` refers.
//!
//! The kubelet leaves a reference to an undefined variable as it is, and Node ignores every option after such a word.
//! Only an earlier `envFrom` source can supply a default for a later one. It is a Secret because the operator has no
//! access to ConfigMaps.

use decree_crds::labels;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;

use super::metadata;
use crate::model::spec::Engine;

/// The variables that the Secret defines.
pub(crate) const VARIABLES: [&str; 2] = ["NODE_OPTIONS", "DECREE_ORIGINAL_NODE_OPTIONS"];

/// An engine's name has no dot, so this is never the name of another engine's Secret.
pub(crate) fn name(engine: &str) -> String {
    format!("{}.env", labels::config_secret(engine))
}

pub(crate) fn secret(engine: &Engine) -> Secret {
    Secret {
        metadata: metadata(engine, &name(&engine.name.name)),
        data: Some(VARIABLES.map(|variable| (variable.to_owned(), ByteString(Vec::new()))).into()),
        // The type is immutable, so the API server refuses to overwrite someone else's Secret of this name.
        type_: Some("decree.dev/env-defaults".into()),
        ..Secret::default()
    }
}
