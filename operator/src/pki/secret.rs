//! Encodes certificates in the Secret that operator replicas share.

use decree_crds::labels;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;

use super::ca::{Authority, Material};

const CA: &str = "ca.crt";
const CA_KEY: &str = "ca.key";
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";
const NEXT: &str = "next-ca.crt";
const NEXT_KEY: &str = "next-ca.key";
const PREVIOUS: &str = "previous-ca.crt";

/// Reads the certificates. Returns `None` if a required key is missing or is not UTF-8.
pub fn read(secret: &Secret) -> Option<Material> {
    let data = secret.data.as_ref()?;
    let text = |key: &str| String::from_utf8(data.get(key)?.0.clone()).ok();
    let next = text(NEXT).zip(text(NEXT_KEY)).map(|(certificate, key)| Authority { certificate, key });
    Some(Material {
        ca: text(CA)?,
        ca_key: text(CA_KEY)?,
        certificate: text(CERTIFICATE)?,
        key: text(KEY)?,
        next,
        previous: text(PREVIOUS).unwrap_or_default(),
    })
}

/// Whether the Secret's annotation requests a CA rotation.
pub(crate) fn rotation_requested(secret: &Secret) -> bool {
    secret.annotations().contains_key(labels::ROTATE_CA)
}

/// Returns `secret` with `material` as its data. Clears the rotation request once a new CA is announced.
///
/// The resource version is kept, so that one of two concurrent writers gets a conflict.
pub(crate) fn with_material(mut secret: Secret, material: &Material) -> Secret {
    let Material { ca, ca_key, certificate, key, next, previous } = material;
    let mut entries = vec![(CA, ca), (CA_KEY, ca_key), (CERTIFICATE, certificate), (KEY, key)];
    if let Some(next) = next {
        entries.extend([(NEXT, &next.certificate), (NEXT_KEY, &next.key)]);
    }
    if !previous.is_empty() {
        entries.push((PREVIOUS, previous));
    }
    let bytes = |text: &String| ByteString(text.clone().into_bytes());
    secret.data = Some(entries.into_iter().map(|(name, text)| (name.to_owned(), bytes(text))).collect());
    if next.is_some() {
        secret.metadata.annotations.get_or_insert_default().remove(labels::ROTATE_CA);
    }
    secret
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_round_trip_through_the_secret() {
        let text = |name: &str| name.to_owned();
        let mut material = Material {
            ca: text("a"),
            ca_key: text("b"),
            certificate: text("c"),
            key: text("d"),
            next: None,
            previous: String::new(),
        };
        assert_eq!(read(&Secret::default()), None);
        assert_eq!(read(&with_material(Secret::default(), &material)).as_ref(), Some(&material));
        material.next = Some(Authority { certificate: text("e"), key: text("f") });
        material.previous = text("g");
        let announced = with_material(Secret::default(), &material);
        assert_eq!(read(&announced).as_ref(), Some(&material));
        material.next = None;
        assert_eq!(read(&with_material(announced, &material)), Some(material), "unused keys are removed");
    }

    #[test]
    fn the_rotation_request_is_cleared_once_a_new_ca_is_announced() {
        let mut secret = Secret::default();
        secret.metadata.annotations.get_or_insert_default().insert(labels::ROTATE_CA.into(), "now".into());
        assert!(rotation_requested(&secret));
        let mut material = Material::default();
        assert!(rotation_requested(&with_material(secret.clone(), &material)));
        material.next = Some(Authority { certificate: String::new(), key: String::new() });
        assert!(!rotation_requested(&with_material(secret, &material)));
    }
}
