//! A certificate authority for one run, with which the sidecars authenticate each other.

use anyhow::Result;
use decree_wire::identity::Peer;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, PKCS_ECDSA_P256_SHA256, SanType,
};

pub(super) struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    pub(super) fn new() -> Result<Self> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        Ok(Self(CertifiedIssuer::self_signed(params, KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?)?))
    }

    /// The authority's certificate, a new certificate for `peer` and its key, in PEM format.
    pub(super) fn issue(&self, peer: &Peer) -> Result<[String; 3]> {
        let mut params = CertificateParams::default();
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        params.subject_alt_names.push(SanType::URI(peer.to_string().try_into()?));
        params.extended_key_usages.extend([ServerAuth, ClientAuth]);
        Ok([self.0.pem(), params.signed_by(&key, &self.0)?.pem(), key.serialize_pem()])
    }
}
