//! Signs a peer certificate from a certificate signing request (CSR). No I/O.

use std::time::SystemTime;

use decree_wire::identity::Peer;
use decree_wire::issuance::Issued;
use rcgen::{
    CertificateParams, CertificateSigningRequestParams, DnType, ExtendedKeyUsagePurpose, KeyUsagePurpose,
    SanType,
};

use crate::pki::ca::{self, Material};
use crate::pki::profile::PEER_CERT_LIFETIME;

/// Sidecars renew after a third of the certificate's lifetime, which leaves two thirds to outlast a failure.
const RENEWALS_PER_LIFETIME: u32 = 3;

/// A failure to issue a certificate.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The CSR is invalid.
    #[error("invalid certificate signing request: {0}")]
    Request(#[source] rcgen::Error),
    /// The CA cannot be loaded.
    #[error(transparent)]
    Authority(#[from] ca::Error),
    /// Signing failed.
    #[error("cannot sign a certificate for {0}")]
    Sign(Box<Peer>, #[source] rcgen::Error),
}

/// Issues a certificate for `peer`. Only the public key is taken from the CSR, whose signature proves
/// possession of the private key.
///
/// # Errors
/// Fails if the CSR is invalid or the CA cannot sign.
pub fn issue(authority: &Material, peer: &Peer, request: &str, now: SystemTime) -> Result<Issued, Error> {
    let request = CertificateSigningRequestParams::from_pem(request).map_err(Error::Request)?;
    let issuer = ca::issuer(&authority.ca, &authority.ca_key)?;
    let sign = |source| Error::Sign(Box::new(peer.clone()), source);
    let mut params = CertificateParams::default();
    let name = peer.to_string().try_into().map_err(sign)?;
    params.subject_alt_names = vec![SanType::URI(name)];
    // Informational only: peers ignore the common name, which is limited to 64 characters.
    params.distinguished_name.push(DnType::CommonName, peer.pod.chars().take(64).collect::<String>());
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
    params.use_authority_key_identifier_extension = true;
    ca::set_validity(&mut params, now, PEER_CERT_LIFETIME);
    let certificate = params.signed_by(&request.public_key, &issuer).map_err(sign)?.pem();
    let renew_after_seconds = PEER_CERT_LIFETIME.as_secs() / u64::from(RENEWALS_PER_LIFETIME);
    Ok(Issued { certificate, authorities: authority.ca_bundle(), renew_after_seconds })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, IsCa, KeyPair};
    use x509_parser::pem::parse_x509_pem;
    use x509_parser::prelude::GeneralName;

    use super::*;
    use crate::pki::profile::Profile;

    fn peer() -> Peer {
        "decree://c-1/shop/policy/opa-0/u-1".parse().unwrap()
    }

    fn now() -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000)
    }

    fn request(params: &CertificateParams) -> String {
        params.serialize_request(&KeyPair::generate().unwrap()).unwrap().pem().unwrap()
    }

    #[test]
    fn a_certificate_names_the_pod_and_ignores_requested_extensions() {
        let authority = ca::generate(&Profile::peers("decree://c-1".into()), now()).unwrap();
        let mut overreaching = CertificateParams::new(["other.example".to_owned()]).unwrap();
        overreaching.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        overreaching.subject_alt_names.push(SanType::URI("decree://c-1".try_into().unwrap()));
        let issued = issue(&authority, &peer(), &request(&overreaching), now()).unwrap();
        let (_, pem) = parse_x509_pem(issued.certificate.as_bytes()).unwrap();
        let certificate = pem.parse_x509().unwrap();
        let names = certificate.subject_alternative_name().unwrap().unwrap();
        assert_eq!(names.value.general_names, [GeneralName::URI("decree://c-1/shop/policy/opa-0/u-1")]);
        assert!(!certificate.is_ca());
        let (_, ca) = parse_x509_pem(authority.ca.as_bytes()).unwrap();
        let ca = ca.parse_x509().unwrap();
        certificate.verify_signature(Some(ca.public_key())).unwrap();
        let not_before = certificate.validity().not_before.timestamp();
        let not_after = certificate.validity().not_after.timestamp();
        assert_eq!((1_800_000_000 - not_before, not_after - 1_800_000_000), (2 * 3600, 24 * 3600));
        assert_eq!((issued.authorities, issued.renew_after_seconds), (authority.ca, 8 * 3600));
    }

    #[test]
    fn both_cas_are_in_the_bundle_during_a_rotation() {
        let profile = Profile::peers("decree://c-1".into());
        let old = ca::generate(&profile, now()).unwrap();
        let announced = ca::announce(&old, &profile, now()).unwrap();
        let request = request(&CertificateParams::default());
        let before = issue(&announced, &peer(), &request, now()).unwrap();
        let swapped = ca::swap(&announced, &profile, now()).unwrap();
        let after = issue(&swapped, &peer(), &request, now()).unwrap();
        for (issued, signer) in [(&before, &old.ca), (&after, &swapped.ca)] {
            let (_, pem) = parse_x509_pem(issued.certificate.as_bytes()).unwrap();
            let (_, ca) = parse_x509_pem(signer.as_bytes()).unwrap();
            let ca = ca.parse_x509().unwrap();
            pem.parse_x509().unwrap().verify_signature(Some(ca.public_key())).unwrap();
            assert!(issued.authorities.contains(&old.ca) && issued.authorities.contains(&swapped.ca));
        }
    }

    #[test]
    fn an_invalid_signing_request_is_rejected() {
        let authority = ca::generate(&Profile::peers("decree://c-1".into()), now()).unwrap();
        let garbled = request(&CertificateParams::default()).replace('A', "B");
        for text in ["", "-----BEGIN CERTIFICATE REQUEST-----", &garbled] {
            let refused = issue(&authority, &peer(), text, now());
            assert!(matches!(refused, Err(Error::Request(_))), "{refused:?}");
        }
    }
}
