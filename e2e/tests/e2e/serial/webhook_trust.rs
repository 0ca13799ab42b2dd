//! The operator promptly restores a removed webhook `caBundle`, without which no labeled pod is admitted.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::install::{RELEASE, authority, webhook_bundle};
use decree_e2e::util::wait;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_removed_ca_bundle_is_restored() -> Result<()> {
    let cluster = TestCluster::of_test()?;
    let patch = r#"[{"op": "remove", "path": "/webhooks/0/clientConfig/caBundle"}]"#;
    let started = Instant::now();
    cluster.kubectl(&["patch", "mutatingwebhookconfiguration", RELEASE, "--type=json", "-p", patch])?;
    let authority = authority(&cluster, "webhook-tls")?;
    wait::until("the caBundle", Duration::from_secs(60), || {
        ensure!(
            webhook_bundle(&cluster)?.contains(&authority),
            "the API server does not trust the active CA"
        );
        Ok(Some(()))
    })?;
    println!("restored after {:?}", started.elapsed());
    Ok(())
}
