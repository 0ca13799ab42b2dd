//! Rotates the peer CA while existing members keep their certificates.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::install::{NAMESPACE, RELEASE, authority};
use decree_e2e::util::wait;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, KeyUsagePurpose};
use serde_json::json;

/// The operator activates a CA 26 hours after announcing it, when all earlier certificates have expired.
const BACKDATE: Duration = Duration::from_secs(30 * 60 * 60);
/// The operator checks once a minute and whenever the Secret changes.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The next CA.
#[derive(Debug)]
pub(super) struct NextCa(KeyPair);

impl NextCa {
    /// Announces a new CA in the Secret, as the operator would. Pods that get a certificate from now on also
    /// trust it.
    pub(super) fn announce(cluster: &TestCluster) -> Result<Self> {
        // Wait for the initial CA, whose creation would overwrite this one.
        wait::until("the initial CA", TIMEOUT, || authority(cluster, "peers").map(Some))?;
        let next = Self(KeyPair::generate()?);
        next.write(cluster, SystemTime::now())?;
        Ok(next)
    }

    /// Backdates the announcement and waits until the operator activates this CA.
    pub(super) fn activate(&self, cluster: &TestCluster) -> Result<()> {
        let started = Instant::now();
        let next = self.write(cluster, SystemTime::now() - BACKDATE)?;
        wait::until("the next CA to become active", TIMEOUT, || {
            let active = authority(cluster, "peers")?;
            ensure!(active == next, "a different CA is active: {active}");
            Ok(Some(()))
        })?;
        println!("the next CA became active after {:.1?}", started.elapsed());
        Ok(())
    }

    /// Writes the CA to the Secret and returns its certificate. All peer CAs share one subject, so verifiers
    /// must tell them apart by key.
    fn write(&self, cluster: &TestCluster, announced: SystemTime) -> Result<String> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "decree-peers-ca");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params.not_before = announced.into();
        let signed = params.self_signed(&self.0)?.pem();
        let entries = json!({"next-ca.crt": signed, "next-ca.key": self.0.serialize_pem()});
        let secret = format!("{RELEASE}-peers");
        let patch = json!({"stringData": entries}).to_string();
        cluster.kubectl(&[
            "--namespace",
            NAMESPACE,
            "patch",
            "secret",
            &secret,
            "--type=merge",
            "-p",
            &patch,
        ])?;
        Ok(signed)
    }
}
