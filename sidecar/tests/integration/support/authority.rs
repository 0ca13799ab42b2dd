//! Test CAs that sign valid and invalid agent certificates.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use decree_sidecar::backend::raft::peers::identity::{Identity, Material, Scope};
use decree_wire::identity::Peer;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData, SanType,
};

const HOUR: Duration = Duration::from_secs(3600);

pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pub(crate) certificate: String,
}

/// A certificate's validity period.
#[derive(Clone, Copy)]
pub(crate) enum When {
    Now,
    LongAgo,
    InTheFuture,
    /// Like the operator's certificates: backdated by two hours and valid for a day.
    #[allow(dead_code)] // not every binary that includes this file uses it
    Today,
    UntilTomorrow,
}

impl Authority {
    pub(crate) fn new(name: &str) -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        let certificate = params.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(params, key), certificate }
    }

    pub(crate) fn sign(&self, peer: &Peer, when: When) -> Material {
        self.sign_name(&peer.to_string(), when)
    }

    /// Signs a certificate with `name` as its URI SAN.
    pub(crate) fn sign_name(&self, name: &str, when: When) -> Material {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::default();
        params.subject_alt_names = vec![SanType::URI(name.try_into().unwrap())];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let year = |year| rcgen::date_time_ymd(year, 1, 1);
        let now = year(1970) + SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        (params.not_before, params.not_after) = match when {
            When::Now => (year(2020), year(2120)),
            When::LongAgo => (year(2020), year(2021)),
            When::InTheFuture => (year(2119), year(2120)),
            When::Today => (now - 2 * HOUR, now + 22 * HOUR),
            When::UntilTomorrow => (year(2020), now + 24 * HOUR),
        };
        let certificate = params.signed_by(&key, &self.issuer).unwrap().pem();
        Material { authorities: self.certificate.clone(), certificate, key: key.serialize_pem() }
    }

    /// Signs a certificate for an existing public key.
    pub(crate) fn sign_key(&self, peer: &Peer, key: &impl PublicKeyData) -> String {
        let mut params = CertificateParams::default();
        params.subject_alt_names = vec![SanType::URI(peer.to_string().try_into().unwrap())];
        params.signed_by(key, &self.issuer).unwrap().pem()
    }

    /// Returns a certificate for `host` and its private key.
    pub(crate) fn sign_host(&self, host: &str) -> (String, String) {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let params = CertificateParams::new([host.to_owned()]).unwrap();
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }

    /// A currently valid identity for an agent of the test engine.
    pub(crate) fn agent(&self, pod: &str) -> Arc<Identity> {
        identity(&self.sign(&peer(pod), When::Now), &peer(pod))
    }
}

pub(crate) fn peer(pod: &str) -> Peer {
    Peer {
        cluster: "c".into(),
        namespace: "shop".into(),
        engine: "policy".into(),
        pod: pod.into(),
        uid: format!("uid-of-{pod}"),
    }
}

/// Loads `material` as the agent `own` would, scoped to its own engine.
pub(crate) fn identity(material: &Material, subject: &Peer) -> Arc<Identity> {
    Arc::new(Identity::read(material, scope(subject), &subject.pod).unwrap())
}

pub(crate) fn scope(subject: &Peer) -> Scope {
    let Peer { cluster, namespace, engine, .. } = subject.clone();
    Scope { cluster, namespace, engine, gone: BTreeSet::new() }
}
