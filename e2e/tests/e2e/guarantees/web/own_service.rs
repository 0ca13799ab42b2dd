//! A handler reads its own class after its response, by each name of its Service and through its own proxy.

use anyhow::{Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::client::Request;
use decree_e2e::fixtures::guides::Backend;
use serde_json::{Value, json};

use super::{ENGINE, PORT, TIMEOUT, deployment, engine};

const APPLICATION: &str = include_str!("own_service.py");

#[test]
#[ignore = "needs a cluster and Python: cargo verify"]
fn a_handler_that_reads_through_its_service_does_not_wait_for_itself() -> Result<()> {
    TestCluster::of_test()?.in_namespace("own-service", |namespace| {
        let mut engine = engine()?;
        engine["spec"]["snapshots"] = Value::Null;
        let class = &mut engine["spec"]["agents"][0];
        class["snapshot"] = Value::Null;
        class["app"] = json!({"port": PORT, "deterministic": {"runtime": "Python"}});
        class["replicate"]["reads"] = json!("Barrier");
        namespace.apply_on(engine, Backend::Raft)?;
        // Only a later pod has the Service's address in its environment.
        namespace.wait("the Service", TIMEOUT, || namespace.get_json("service", ENGINE).map(Some))?;
        let mut deployment = deployment(namespace)?;
        deployment["spec"]["template"]["spec"]["containers"][0]["args"] = json!(["-c", APPLICATION]);
        namespace.apply(&deployment.to_string())?;
        let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;

        let addresses = [
            "localhost:7072".to_owned(),
            ENGINE.to_owned(),
            format!("{ENGINE}.{}.svc.cluster.local", namespace.name()),
            "$BOOKINGS_SERVICE_HOST".to_owned(),
        ];
        for (number, address) in addresses.into_iter().enumerate() {
            let id = Some(format!("read-{number}"));
            let request =
                Request { method: "POST", path: "/".into(), id, headers: Vec::new(), body: address };
            namespace.service_client(ENGINE)?.send_acknowledged(&request, TIMEOUT)?;
            // A read that waited for its own handler would get 504.
            let expected = json!(vec![200; number + 1]);
            namespace.wait("every pod to have read", TIMEOUT, || {
                for agent in &agents {
                    let statuses = agent.application(PORT).get_json("/")?;
                    ensure!(statuses == expected, "{} got {statuses} from {}", agent.pod, request.body);
                }
                Ok(Some(()))
            })?;
        }
        Ok(())
    })
}
