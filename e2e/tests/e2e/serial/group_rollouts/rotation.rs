//! Another authority comes to sign members' certificates while those of before go on with theirs.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::install::{NAMESPACE, RELEASE, authority};
use decree_e2e::util::wait;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, KeyUsagePurpose};
use serde_json::json;

/// The operator waits for a day and two hours after it announced one: by then all certificates from before have ended.
const LONG_AGO: Duration = Duration::from_secs(30 * 60 * 60);
/// It looks once a minute, and when the Secret changes.
const LIMIT: Duration = Duration::from_secs(120);

/// An authority that is to sign next.
#[derive(Debug)]
pub(super) struct Next(KeyPair);

impl Next {
    /// Announces it where the operator does so itself: who gets a certificate from now on trusts it, too.
    pub(super) fn announce(cluster: &TestCluster) -> Result<Self> {
        // Where there is none yet, the first one would take its place.
        wait::until("the first authority", LIMIT, || authority(cluster, "peers").map(Some))?;
        let next = Self(KeyPair::generate()?);
        next.write(cluster, SystemTime::now())?;
        Ok(next)
    }

    /// Dates the announcement back, and waits until the operator has this authority sign.
    pub(super) fn take_over(&self, cluster: &TestCluster) -> Result<()> {
        let (begun, next) = (Instant::now(), self.write(cluster, SystemTime::now() - LONG_AGO)?);
        wait::until("the next authority to sign", LIMIT, || {
            let signs = authority(cluster, "peers")?;
            ensure!(signs == next, "another one signs: {signs}");
            Ok(Some(()))
        })?;
        println!("another authority signs after {:.1?}", begun.elapsed());
        Ok(())
    }

    /// Gives its certificate. It has the name of all others: who checks one has to go by the key.
    fn write(&self, cluster: &TestCluster, announced: SystemTime) -> Result<String> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "decree-peers-ca");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params.not_before = announced.into();
        let signed = params.self_signed(&self.0)?.pem();
        let entries = json!({"next-ca.crt": signed, "next-ca.key": self.0.serialize_pem()});
        let (secret, patch) = (format!("{RELEASE}-peers"), json!({"stringData": entries}).to_string());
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
