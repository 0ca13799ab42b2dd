//! A rollout of the Deployment under load loses no acknowledged change.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::client::history::{ClientResult, History};
use decree_e2e::fixtures::manifests;
use decree_e2e::util::threads::join;

use super::load::{self, Writer};

const ENGINE: &str = "policy";
const CLIENTS: usize = 4;
const PACE: Duration = Duration::from_millis(50);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_rollout_under_load_loses_nothing() -> Result<()> {
    TestCluster::of_test()?.in_namespace("rollout", |namespace| {
        namespace.apply(&manifests::opa_engine(namespace.cluster(), ENGINE).to_string())?;
        namespace.apply(&manifests::opa(ENGINE, 3).to_string())?;
        let before = namespace.wait_agents(ENGINE, 3, Duration::from_secs(120))?;
        let service = namespace.service_client(ENGINE)?;
        load::prepare(&service)?;

        let stop = AtomicBool::new(false);
        let write = |number: usize| {
            let mut writer = Writer::new(&service, number, 0);
            let mut slowest = Duration::ZERO;
            while !stop.load(Ordering::SeqCst) {
                let start = Instant::now();
                writer.append();
                slowest = slowest.max(start.elapsed());
                std::thread::sleep(PACE);
            }
            (writer, slowest)
        };
        let (rolled_out, writers) = std::thread::scope(|scope| {
            let write = &write;
            let threads: Vec<_> = (0..CLIENTS).map(|number| scope.spawn(move || write(number))).collect();
            let deployment = format!("deployment/{ENGINE}");
            let rolled_out = namespace
                .kubectl(&["rollout", "restart", &deployment])
                .and_then(|_| namespace.kubectl(&["rollout", "status", &deployment, "--timeout=240s"]));
            stop.store(true, Ordering::SeqCst);
            let writers: Result<Vec<_>> = threads.into_iter().map(join).collect();
            (rolled_out, writers)
        });
        rolled_out?;

        let mut history = History::default();
        let mut repeated = 0;
        let mut slowest = Duration::ZERO;
        for (writer, slow) in writers? {
            repeated += writer.repeated;
            slowest = slowest.max(slow);
            history.append(writer.history);
        }
        let acknowledged = history.count(ClientResult::Acknowledged);
        println!("{acknowledged} acknowledged, {repeated} sent more than once, the slowest took {slowest:?}");
        let refused = history.count(ClientResult::Refused);
        ensure!(refused == 0, "{refused} changes were rejected permanently");
        ensure!(history.count(ClientResult::Unknown) == 0, "changes got no response within a minute");
        ensure!(acknowledged > 0, "nothing was changed");

        let after = namespace.wait_agents(ENGINE, 3, Duration::from_secs(120))?;
        ensure!(
            after.iter().all(|new| before.iter().all(|old| old.pod != new.pod)),
            "a pod was not replaced"
        );
        for agent in &after {
            let found = load::found(&agent.read_after_barrier("/v1/data")?)?;
            let contradictions = history.contradictions(&found);
            ensure!(contradictions.is_empty(), "{}: {}", agent.pod, contradictions.join("\n"));
        }
        namespace.wait_equal_digests(&after, Duration::from_secs(30)).map(drop)
    })
}
