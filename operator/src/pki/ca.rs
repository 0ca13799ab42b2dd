//! Generates a certificate authority (CA) and the operator's leaf certificate.

use std::fmt;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, SanType,
};

use super::profile::{Name, Profile};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const CA_LIFETIME: Duration = Duration::from_secs(5 * 365 * DAY.as_secs());
const LEAF_LIFETIME: Duration = Duration::from_secs(90 * DAY.as_secs());
/// Certificates are backdated by this much, to tolerate a clock that is an hour or more behind.
pub(crate) const SKEW: Duration = Duration::from_secs(2 * 60 * 60);

/// A CA certificate and its private key, in PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct Authority {
    /// The self-signed CA certificate.
    pub certificate: String,
    /// The signing key.
    pub key: String,
}

/// A CA and the leaf certificate that it signed, in PEM.
///
/// CA rotation takes three steps, so that an untrusted certificate is never served:
///
/// 1. Announce: the new CA (`next`) is trusted alongside the current one.
/// 2. Swap: the new CA signs. The old one (`previous`) is still trusted.
/// 3. Retire: the old CA is removed from the bundle.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Material {
    /// The current CA certificate.
    pub ca: String,
    /// The current CA's private key.
    pub ca_key: String,
    /// The operator's leaf certificate.
    pub certificate: String,
    /// The leaf certificate's private key.
    pub key: String,
    /// The CA that will sign once all clients trust it.
    pub next: Option<Authority>,
    /// Earlier CA certificates whose leaves may still be in use. Their keys are discarded.
    pub previous: String,
}

impl Material {
    /// The CA bundle that clients must trust: the current, next and previous CAs.
    pub fn ca_bundle(&self) -> String {
        let next = self.next.as_ref().map_or("", |next| next.certificate.as_str());
        [self.ca.as_str(), next, self.previous.as_str()].concat()
    }
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

impl fmt::Debug for Material {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Material").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// A failure to generate a certificate.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Key generation or signing failed.
    #[error("cannot generate a certificate")]
    Generate(#[from] rcgen::Error),
    /// A swap was attempted before a new CA was announced.
    #[error("cannot switch to a new CA: none was announced")]
    Unannounced,
}

/// Generates a CA and a leaf certificate for the names in `profile`.
///
/// # Errors
/// Fails if a name is invalid or the random number generator fails.
pub fn generate(profile: &Profile, now: SystemTime) -> Result<Material, Error> {
    let Authority { certificate: ca, key: ca_key } = authority(profile, now)?;
    signed(ca, ca_key, profile, now)
}

/// Returns `material` with a newly generated next CA.
///
/// # Errors
/// Fails if the random number generator fails.
pub fn announce(material: &Material, profile: &Profile, now: SystemTime) -> Result<Material, Error> {
    Ok(Material { next: Some(authority(profile, now)?), ..material.clone() })
}

/// Makes the announced CA the signer. Earlier CAs stay trusted, but their keys are discarded.
///
/// # Errors
/// Fails if no CA was announced or it cannot be parsed.
pub fn swap(material: &Material, profile: &Profile, now: SystemTime) -> Result<Material, Error> {
    let Some(Authority { certificate: ca, key: ca_key }) = material.next.clone() else {
        return Err(Error::Unannounced);
    };
    let previous = [material.ca.as_str(), material.previous.as_str()].concat();
    Ok(Material { previous, ..signed(ca, ca_key, profile, now)? })
}

/// Removes the previous CAs from the bundle.
pub(crate) fn retire(material: &Material) -> Material {
    Material { previous: String::new(), ..material.clone() }
}

/// A certificate's creation time, given its backdated `notBefore`.
pub(crate) fn created_at(not_before: SystemTime) -> SystemTime {
    not_before + SKEW
}

fn authority(profile: &Profile, now: SystemTime) -> Result<Authority, Error> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let mut authority = CertificateParams::default();
    authority.distinguished_name.push(DnType::CommonName, format!("{}-ca", profile.word));
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    set_validity(&mut authority, now, CA_LIFETIME);
    Ok(Authority { certificate: authority.self_signed(&key)?.pem(), key: key.serialize_pem() })
}

fn signed(ca: String, ca_key: String, profile: &Profile, now: SystemTime) -> Result<Material, Error> {
    let issuer = issuer(&ca, &ca_key)?;
    let (certificate, key) = issue_leaf(&issuer, profile, now)?;
    Ok(Material { ca, ca_key, certificate, key, next: None, previous: String::new() })
}

/// Parses a CA certificate and key for signing.
///
/// # Errors
/// Fails if the certificate or key cannot be parsed.
pub fn issuer(ca: &str, ca_key: &str) -> Result<Issuer<'static, KeyPair>, Error> {
    Ok(Issuer::from_ca_cert_pem(ca, KeyPair::from_pem(ca_key)?)?)
}

/// Issues a new leaf certificate from the current CA for the names in `profile`.
///
/// # Errors
/// Fails if the CA cannot be parsed.
pub fn renew(material: &Material, profile: &Profile, now: SystemTime) -> Result<Material, Error> {
    let Material { certificate, key, .. } =
        signed(material.ca.clone(), material.ca_key.clone(), profile, now)?;
    Ok(Material { certificate, key, ..material.clone() })
}

fn issue_leaf(
    issuer: &Issuer<'_, KeyPair>,
    profile: &Profile,
    now: SystemTime,
) -> Result<(String, String), rcgen::Error> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let mut params = CertificateParams::default();
    let names = profile.names.iter().map(|name| {
        Ok(match name {
            Name::Dns(name) => SanType::DnsName(name.as_str().try_into()?),
            Name::Uri(name) => SanType::URI(name.as_str().try_into()?),
        })
    });
    params.subject_alt_names = names.collect::<Result<_, rcgen::Error>>()?;
    // A Service name may exceed the common name's 64-character limit. Clients only check the SANs.
    params.distinguished_name.push(DnType::CommonName, profile.word);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![profile.shown_as.clone()];
    params.use_authority_key_identifier_extension = true;
    set_validity(&mut params, now, LEAF_LIFETIME);
    Ok((params.signed_by(&key, issuer)?.pem(), key.serialize_pem()))
}

/// Sets the validity period, from [`SKEW`] before `now` until `lifetime` after it.
pub(crate) fn set_validity(params: &mut CertificateParams, now: SystemTime, lifetime: Duration) {
    params.not_before = (now - SKEW).into();
    params.not_after = (now + lifetime).into();
}
