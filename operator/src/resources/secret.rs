//! Renders the Secrets with the sidecar configuration and the local API's token.
//!
//! All of an engine's pods mount the same configuration Secret, so a change needs no restart. A sidecar keeps its last
//! valid configuration, so an operator outage delays changes but does not stop ordering.

use decree_crds::labels;
use decree_wire::document::skips::Skips;
use decree_wire::document::{Document, FILE};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use serde::Deserialize;

use super::{belongs_to, metadata};
use crate::model::credentials::Data;
use crate::model::spec::Engine;

/// The Secret with the configuration and the files it references. The output is deterministic, so reapplying
/// it changes nothing.
///
/// # Errors
/// Fails if the configuration cannot be serialized.
pub fn secret(engine: &Engine, document: &Document, files: &Data) -> Result<Secret, serde_json::Error> {
    let document = (FILE.to_owned(), ByteString(serde_json::to_vec(document)?));
    let files = files.iter().map(|(name, bytes)| (name.clone(), ByteString(bytes.clone())));
    Ok(Secret {
        metadata: metadata(engine, &labels::config_secret(&engine.name.name)),
        data: Some(files.chain([document]).collect()),
        type_: Some("decree.dev/document".into()),
        ..Secret::default()
    })
}

/// The Secret from which users read the token for a restricted local API.
pub(crate) fn api_token(engine: &Engine, token: &[u8]) -> Secret {
    Secret {
        metadata: metadata(engine, &labels::api_secret(&engine.name.name)),
        data: Some([(labels::API_TOKEN_KEY.to_owned(), ByteString(token.to_vec()))].into()),
        // The type is immutable, so the API server refuses to overwrite someone else's Secret of this name.
        type_: Some("decree.dev/api-token".into()),
        ..Secret::default()
    }
}

/// The part of the sidecar configuration that lists skipped commands.
#[derive(Default, Deserialize)]
struct SkipsSection {
    #[serde(default)]
    skips: Skips,
}

/// The skipped commands in the Secret of `engine`. Empty if the Secret is missing, invalid or not the
/// engine's.
pub fn skips(engine: &str, secret: Option<&Secret>) -> Skips {
    let secret = secret.filter(|secret| belongs_to(&secret.metadata, engine));
    let document = secret.and_then(|secret| secret.data.as_ref()?.get(FILE));
    let section = document.and_then(|document| serde_json::from_slice::<SkipsSection>(&document.0).ok());
    section.unwrap_or_default().skips
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::sidecar_config::{Log, render};
    use crate::model::spec::example;

    #[test]
    fn the_configuration_round_trips_with_and_without_a_topic_id() {
        for id in [None, Some("abc")] {
            let written = render(
                &decree_crds::DecisionEngine::new("e", Default::default()),
                &example(),
                "cluster",
                Log::Topic(id.map(str::to_owned)),
            );
            let secret = secret(&example(), &written, &Data::new()).unwrap();
            assert_eq!(secret.metadata.name.as_deref(), Some("decree-policy"));
            let read = Document::read(&secret.data.unwrap()[FILE].0).unwrap();
            assert_eq!(read, written);
            assert_eq!(read.kafka.unwrap().topic_id.as_deref(), id);
        }
    }
}
