//! The circuit breaker of the manual's example opens when its upstream fails and closes when it recovers.

use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::client::Request;
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::manifests::RECORDER_PORT;
use decree_wire::pod::port;

const GUIDE: &str = include_str!("../../../../docs/how-to/upstreams.md");
const ENGINE: &str = "pricing";
const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_breaker_opens_and_closes_with_its_upstream() -> Result<()> {
    TestCluster::of_test()?.in_namespace("upstreams", |namespace| {
        let start_upstream =
            || namespace.start_server("ml", &namespace.cluster().image("recorder"), &[], RECORDER_PORT);
        start_upstream()?;
        namespace.apply_example(GUIDE, Backend::Kafka)?;
        let agent = namespace.start_recorders(ENGINE, 1)?.remove(0);
        let forward = namespace.forward(&agent.pod, port::API)?;
        let call = |method, path: &str| {
            let path = format!("/v1/upstreams/ml-model{path}");
            forward.client().send(&Request { method, path, ..Request::default() })
        };
        let wait_for = |status: u16, state: &str| {
            namespace.wait(&format!("status {status} from a breaker that is {state}"), TIMEOUT, || {
                let reply = call("GET", "/livez")?;
                let breaker = agent.status()?["upstreams"][0].clone();
                ensure!(reply.status == status && breaker["state"] == state, "{reply:?}, {breaker}");
                Ok(Some(reply))
            })
        };

        wait_for(200, "closed")?;
        call("POST", "/sicken")?.json()?;
        ensure!(wait_for(503, "open")?.header("retry-after").is_some());
        namespace.delete_pod("ml")?;
        start_upstream()?;
        wait_for(200, "closed").map(drop)
    })
}
