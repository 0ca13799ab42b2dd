//! Kafka broker outages. Proposals continue with one broker down, and fail promptly with two or three down.
//! Brokers that return on another port are found. No acknowledged command is lost or duplicated.
//!
//! The full outage lasts twenty seconds, or an hour with `DECREE_LONG=1`.

mod moves;
mod outage;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use decree_e2e::checkers::fold::Fold;
use decree_e2e::client::{Client, Request};
use decree_e2e::cluster::BROKERS;
use decree_e2e::fixtures::{manifests, s3};
use decree_e2e::util::threads::join;
use decree_e2e::workload::posting::{Posting, Tally};
use decree_e2e::{Namespace, TestCluster};
use decree_kafka::{Admin, Connection, Error};
use serde_json::json;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::repair;

const ENGINE: &str = "ledger";
const TIMEOUT: Duration = Duration::from_secs(60);
/// The default proposal timeout of 30 s, plus a margin for the response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(40);
/// Further acknowledgments that show progress.
const PROGRESS_COMMANDS: usize = 40;
/// Commands sent while two brokers are down.
const PROBES: usize = 2;
/// Each admin client talks to the broker advertised to it as the controller. With this many, some use the one
/// that is killed.
const ADMINS: usize = 12;
const ADMIN_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Brokers that return on another port after the full outage. Clients can only discover them through the
/// third.
const MOVED: [usize; BROKERS - 1] = [1, 2];

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn broker_outages_lose_and_duplicate_no_command() -> Result<()> {
    repair::in_namespace("brokers", |namespace| {
        // Snapshots also turn on restarts for lag, which the outages must not trigger.
        namespace.start_s3()?;
        let mut engine = manifests::replicated_recorder_engine(namespace.cluster(), ENGINE);
        engine["spec"]["snapshots"] = s3::snapshots(100);
        namespace.apply(&engine.to_string())?;
        namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
        let agents = namespace.start_recorders(ENGINE, 3)?;
        let service = format!("http://{}", namespace.service_address(ENGINE)?);
        let service = Client::with_timeout(service, RESPONSE_TIMEOUT);

        let posting = Posting {
            service: &service,
            path: "/decisions",
            name: "flow",
            clients: 4,
            pace: Duration::from_millis(20),
            retry_timeout: Duration::from_secs(120) + outage::length(),
        };
        let (refused, mut posted) = posting.during(|tally| {
            tally.wait_more(PROGRESS_COMMANDS, TIMEOUT)?;
            let lost = kill_log_leader(namespace, tally)?;
            kill_second_broker(namespace.cluster(), lost, &service, tally)?;
            let refused = outage::kill_all_brokers(namespace, &agents, tally)?;
            moves::restart_each(namespace, tally)?;
            Ok(refused)
        })?;

        posted.ensure_all_acknowledged()?;
        posted.acknowledged.extend(refused);
        posted.acknowledged.extend((0..PROBES).filter_map(|number| probe(number).id));
        let topic = namespace.log_topic(ENGINE);
        let fold = Fold::of_topic(namespace.cluster(), &topic)?;
        println!("{}", posted.summary(&fold));
        namespace.wait_equal_digests(&agents, TIMEOUT)?;
        posted.ensure_once(&fold, &agents)?;
        let now = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
        ensure!(now.iter().all(|agent| agents.iter().any(|old| old.pod == agent.pod)), "pods were replaced");
        ensure_nothing_restarted(namespace)
    })
}

/// Kills the log's partition leader, since agents might not notice losing another broker. Returns its ID.
fn kill_log_leader(namespace: &Namespace, tally: &Tally) -> Result<usize> {
    let cluster = namespace.cluster();
    let runtime = Runtime::new()?;
    let brokers = cluster.kafka_bootstrap();
    let topic = namespace.log_topic(ENGINE);
    let connection = Connection::plain(brokers.split(','), "test");
    let admins = {
        let _entered = runtime.enter();
        (0..ADMINS).map(|_| Admin::open(&connection, ADMIN_TIMEOUT)).collect::<Result<Vec<_>, _>>()?
    };
    runtime.block_on(describe_topic(&admins, &topic))?;

    let leader = leader(cluster, &topic)?;
    cluster.kill_broker(leader)?;
    let start = Instant::now();
    runtime.block_on(describe_topic(&admins, &topic))?;
    println!(
        "broker {leader}, the log's leader, is down: {ADMINS} clients got responses from other brokers within {:.1?}",
        start.elapsed()
    );
    tally.wait_more(PROGRESS_COMMANDS, TIMEOUT)?;
    println!("{PROGRESS_COMMANDS} more were acknowledged after {:.1?}", start.elapsed());
    Ok(leader)
}

/// The leader of a single-partition topic.
pub(super) fn leader(cluster: &TestCluster, topic: &str) -> Result<usize> {
    let described = cluster.kafka_tool("kafka-topics", &["--describe", "--topic", topic], None)?;
    let leader = described.split_once("Leader: ").and_then(|(_, rest)| rest.split_whitespace().next());
    leader.and_then(|id| id.parse().ok()).with_context(|| format!("find the leader in {described:?}"))
}

/// Describes the topic from all clients concurrently, retrying if a broker is unreachable.
async fn describe_topic(admins: &[Admin], topic: &str) -> Result<()> {
    let mut requests = JoinSet::new();
    for admin in admins {
        let admin = admin.clone();
        let topic = topic.to_owned();
        requests.spawn(async move {
            let end = Instant::now() + ADMIN_TIMEOUT;
            loop {
                match admin.topic(&topic).await {
                    Err(Error::Unreachable { .. }) if Instant::now() < end => {
                        tokio::time::sleep(RETRY_DELAY).await
                    }
                    response => return response,
                }
            }
        });
    }
    while let Some(response) = requests.join_next().await {
        ensure!(response??.is_some(), "there is no topic {topic}");
    }
    Ok(())
}

/// Two brokers down means no quorum and no second replica. Every request must get a response, and none may be
/// acknowledged.
fn kill_second_broker(cluster: &TestCluster, lost: usize, service: &Client, tally: &Tally) -> Result<()> {
    cluster.kill_broker(lost % BROKERS + 1)?;
    std::thread::scope(|scope| {
        let probes: Vec<_> =
            (0..PROBES).map(|number| scope.spawn(move || ensure_retryable_error(service, number))).collect();
        probes.into_iter().try_for_each(|probe| join(probe)?)
    })?;
    cluster.start_brokers()?;
    let start = Instant::now();
    for number in 0..PROBES {
        service.send_acknowledged(&probe(number), TIMEOUT)?;
    }
    tally.wait_more(PROGRESS_COMMANDS, TIMEOUT)?;
    println!(
        "all brokers are back: {PROGRESS_COMMANDS} more were acknowledged within {:.1?}",
        start.elapsed()
    );
    Ok(())
}

/// Proposes with a timeout shorter than the default, and expects a retryable error.
fn ensure_retryable_error(service: &Client, number: usize) -> Result<()> {
    let start = Instant::now();
    let mut request = probe(number);
    request.headers.push(("prefer", "wait=10".to_owned()));
    let reply = service.send(&request)?;
    println!("two brokers are down: {} after {:.1?}: {}", reply.status, start.elapsed(), reply.body);
    ensure!(matches!(reply.status, 503 | 504), "unexpected response {reply:?}");
    Ok(())
}

fn probe(number: usize) -> Request {
    Request {
        method: "POST",
        path: "/decisions".to_owned(),
        headers: vec![("content-type", "application/json".to_owned())],
        body: json!({"with": "one broker"}).to_string(),
        id: Some(format!("probe-{number}")),
    }
}

/// Checks that recovery needed no container restarts.
fn ensure_nothing_restarted(namespace: &Namespace) -> Result<()> {
    for pod in namespace.list_json("pods", "")? {
        for kind in ["initContainerStatuses", "containerStatuses"] {
            for status in pod["status"][kind].as_array().into_iter().flatten() {
                ensure!(status["restartCount"] == 0, "{} restarted: {status}", pod["metadata"]["name"]);
            }
        }
    }
    Ok(())
}
