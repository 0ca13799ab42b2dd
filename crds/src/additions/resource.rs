//! Defines a custom resource that has only its released struct fields, but keeps its additions.
//!
//! Watch caches, planners and the webhook all have released signatures that take the resource, so a wrapper would not
//! reach them. In memory, the additions are therefore kept in the resource's only open map, its annotations.
//! Serialization moves them back to their fields, so the API server never sees these annotations.

use std::collections::BTreeMap;

use kube::core::ObjectMeta;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::Extended;

/// Where the additions of a spec or of a status are kept.
#[derive(Clone, Copy)]
pub(crate) struct Slot(&'static str);

// The operator's watch caches keep only annotations with this prefix.
pub(crate) const SPEC: Slot = Slot("decree.dev/spec-additions");
pub(crate) const STATUS: Slot = Slot("decree.dev/status-additions");

impl Slot {
    pub(crate) fn get<A: DeserializeOwned + Default>(self, metadata: &ObjectMeta) -> A {
        let text = metadata.annotations.as_ref().and_then(|annotations| annotations.get(self.0));
        text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    pub(crate) fn set(self, metadata: &mut ObjectMeta, additions: &impl Serialize) {
        self.clear(metadata);
        let value = json!(additions);
        if value != json!({}) {
            metadata.annotations.get_or_insert_default().insert(self.0.into(), value.to_string());
        }
    }

    pub(crate) fn clear(self, metadata: &mut ObjectMeta) {
        let removed = metadata.annotations.as_mut().and_then(|annotations| annotations.remove(self.0));
        if removed.is_some() && metadata.annotations.as_ref().is_some_and(BTreeMap::is_empty) {
            metadata.annotations = None;
        }
    }

    /// Keeps the additions of `part`, and returns the rest.
    pub(crate) fn split<R: Serialize, A: Serialize>(
        self,
        metadata: &mut ObjectMeta,
        part: Extended<R, A>,
    ) -> R {
        if part.has_additions() {
            self.set(metadata, &part.additions);
        }
        part.released
    }
}

/// Defines the resource with the traits that kube would derive. The calling module must have the modules `additions`,
/// and `stored` with the derived resource.
macro_rules! define {
    ($(#[$doc:meta])* $kind:ident { spec: $spec:ident, status: $status:ident }) => {
        $(#[$doc])*
        ///
        /// In memory, `metadata.annotations` also holds the [`additions`], so replacing that map removes them.
        #[derive(Clone, Debug)]
        #[cfg_attr(not(decree_quickstart), derive(PartialEq))]
        pub struct $kind {
            /// The standard object metadata.
            pub metadata: kube::core::ObjectMeta,
            /// The desired state, without [`Self::spec_additions`].
            pub spec: $spec,
            /// The observed state, without [`Self::status_additions`].
            pub status: Option<$status>,
        }

        const _: () = {
            use $crate::additions::resource::{SPEC, STATUS};

            impl $kind {
                /// The fields of the spec that its struct does not have.
                #[must_use]
                pub fn spec_additions(&self) -> additions::SpecAdditions {
                    SPEC.get(&self.metadata)
                }

                /// Replaces [`Self::spec_additions`].
                pub fn set_spec_additions(&mut self, additions: &additions::SpecAdditions) {
                    SPEC.set(&mut self.metadata, additions);
                }

                /// The fields of the status that its struct does not have.
                #[must_use]
                pub fn status_additions(&self) -> additions::StatusAdditions {
                    STATUS.get(&self.metadata)
                }

                /// Replaces [`Self::status_additions`]. They are serialized only if there is a status.
                pub fn set_status_additions(&mut self, additions: &additions::StatusAdditions) {
                    STATUS.set(&mut self.metadata, additions);
                }
            }

            impl<'de> serde::Deserialize<'de> for $kind {
                fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                    let stored::$kind { mut metadata, spec, status } = stored::$kind::deserialize(deserializer)?;
                    // A real annotation with such a name must not bypass the schema.
                    SPEC.clear(&mut metadata);
                    STATUS.clear(&mut metadata);
                    let spec = SPEC.split(&mut metadata, spec.0);
                    let status = status.map(|status| STATUS.split(&mut metadata, status));
                    Ok(Self { metadata, spec, status })
                }
            }

            #[cfg(not(decree_quickstart))]
            impl serde::Serialize for $kind {
                fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                    use $crate::additions::Extended;

                    let Self { mut metadata, spec, status } = self.clone();
                    SPEC.clear(&mut metadata);
                    STATUS.clear(&mut metadata);
                    let spec = stored::$spec(Extended { released: spec, additions: self.spec_additions() });
                    let status = status.map(|released| Extended { released, additions: self.status_additions() });
                    stored::$kind { metadata, spec, status }.serialize(serializer)
                }
            }
        };

        #[cfg(decree_quickstart)]
        impl kube::CustomResourceExt for $kind {
            const KIND: &str = <stored::$kind as kube::CustomResourceExt>::KIND;
        }

        #[cfg(not(decree_quickstart))]
        const _: () = {
            use std::borrow::Cow;

            use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
            use kube::core::{ApiResource, NamespaceResourceScope, ObjectMeta, object};

            impl $kind {
                /// A resource with this name and spec, and no status.
                pub fn new(name: &str, spec: $spec) -> Self {
                    let metadata = ObjectMeta { name: Some(name.into()), ..ObjectMeta::default() };
                    Self { metadata, spec, status: None }
                }
            }

            impl kube::Resource for $kind {
                type DynamicType = ();
                type Scope = NamespaceResourceScope;

                fn group(_: &()) -> Cow<'_, str> { stored::$kind::group(&()) }
                fn kind(_: &()) -> Cow<'_, str> { stored::$kind::kind(&()) }
                fn version(_: &()) -> Cow<'_, str> { stored::$kind::version(&()) }
                fn plural(_: &()) -> Cow<'_, str> { stored::$kind::plural(&()) }
                fn meta(&self) -> &ObjectMeta { &self.metadata }
                fn meta_mut(&mut self) -> &mut ObjectMeta { &mut self.metadata }
            }

            impl kube::CustomResourceExt for $kind {
                fn crd() -> CustomResourceDefinition { stored::$kind::crd() }
                fn crd_name() -> &'static str { stored::$kind::crd_name() }
                fn api_resource() -> ApiResource { stored::$kind::api_resource() }
                fn shortnames() -> &'static [&'static str] { stored::$kind::shortnames() }
            }

            impl object::HasSpec for $kind {
                type Spec = $spec;

                fn spec(&self) -> &$spec { &self.spec }
                fn spec_mut(&mut self) -> &mut $spec { &mut self.spec }
            }

            impl object::HasStatus for $kind {
                type Status = $status;

                fn status(&self) -> Option<&$status> { self.status.as_ref() }
                fn status_mut(&mut self) -> &mut Option<$status> { &mut self.status }
            }

            impl schemars::JsonSchema for $kind {
                fn inline_schema() -> bool { stored::$kind::inline_schema() }
                fn schema_name() -> Cow<'static, str> { stored::$kind::schema_name() }
                fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                    stored::$kind::json_schema(generator)
                }
            }
        };
    };
}

pub(crate) use define;
