//! Measures the operator's memory, CPU and API requests with many idle engines, against a baseline with none.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufRead, BufReader, Seek, SeekFrom};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use decree_e2e::fixtures::manifests;
use decree_e2e::install::{self, NAMESPACE};
use decree_e2e::parts::progress::Progress;
use decree_e2e::util::usage::{Usage, mb, program_kib};
use decree_e2e::util::wait;
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

/// Engines per namespace.
const ENGINES_PER_NAMESPACE: usize = 100;
const READY_TIMEOUT: Duration = Duration::from_secs(900);
/// Every nth engine references its own Secret. Must divide the number of engines per namespace.
const SECRET_EVERY: usize = 10;
/// Name prefix that only the referenced Secrets have.
const SECRET_PREFIX: &str = "headers-";
/// Row label for reads of these Secrets.
const SECRET_READS: &str = "get secrets referenced by engines";
/// Settling time between the last change and a measurement.
const SETTLE_TIME: Duration = Duration::from_secs(90);
/// Readiness poll interval. Listing the engines loads the API server more than anything being measured.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) fn run(
    cluster: &TestCluster,
    engines: usize,
    duration: Duration,
    progress: &Progress,
) -> Result<()> {
    let shorter = duration / 3;
    progress.print_line("measuring the operator without engines");
    let before = IdleUsage::of(cluster, shorter)?;
    let namespaces = (0..engines.div_ceil(ENGINES_PER_NAMESPACE))
        .map(|_| cluster.namespace("rest"))
        .collect::<Result<Vec<_>>>()?;
    let started = Instant::now();
    create(cluster, &namespaces, engines)?;
    progress
        .print_line(&format!("{engines} engines were created in {:.0} s", started.elapsed().as_secs_f64()));
    wait::until(format!("{engines} engines to be ready"), READY_TIMEOUT, || {
        let ready = ready(&namespaces)?;
        if ready >= engines {
            return Ok(Some(()));
        }
        progress.print_line(&format!("{ready} of {engines} engines are ready"));
        std::thread::sleep(POLL_INTERVAL);
        Ok(None)
    })?;
    let provisioned = started.elapsed();
    let with = IdleUsage::of(cluster, duration)?;
    println!("\n{engines} idle engines, provisioned in {:.1} s", provisioned.as_secs_f64());
    println!("Measured for {} s without engines and {} s with them\n", shorter.as_secs(), duration.as_secs());
    print(&before, &with, engines.div_ceil(SECRET_EVERY));
    Ok(())
}

fn create(cluster: &TestCluster, namespaces: &[Namespace], engines: usize) -> Result<()> {
    std::thread::scope(|scope| {
        let create = move |(index, namespace): (usize, &Namespace)| {
            let count = ENGINES_PER_NAMESPACE.min(engines - index * ENGINES_PER_NAMESPACE);
            namespace.apply(&list(cluster, count).to_string()).map(drop)
        };
        let creating: Vec<_> =
            namespaces.iter().enumerate().map(|each| scope.spawn(move || create(each))).collect();
        creating.into_iter().try_for_each(|thread| {
            thread.join().map_err(|_| anyhow!("a thread that creates engines panicked"))?
        })
    })
}

/// `secrets` is the number of referenced Secrets.
fn print(before: &IdleUsage, with: &IdleUsage, secrets: usize) {
    println!("{:44} {:>10} {:>10}", "", "baseline", "engines");
    println!("{:44} {:>10.1} {:>10.1} MB", "leader resident memory", before.memory, with.memory);
    println!("{:44} {:>10.1} {:>10.1} MB", "of which file-backed", before.program, with.program);
    println!("{:44} {:>10.3} {:>10.3} cores", "leader CPU", before.cpu, with.cpu);
    println!("\nAPI requests per minute, all operator replicas\n");
    let request_rates = before.request_rates.keys().chain(with.request_rates.keys()).map(String::as_str);
    for what in request_rates.chain([SECRET_READS]).collect::<BTreeSet<_>>() {
        let [before, with] =
            [before, with].map(|usage| usage.request_rates.get(what).copied().unwrap_or_default());
        let note = if what == SECRET_READS { format!("   for {secrets} Secrets") } else { String::new() };
        println!("{what:44} {before:>10.1} {with:>10.1}{note}");
    }
    let all = |usage: &IdleUsage| usage.request_rates.values().sum::<f64>();
    println!("{:44} {:>10.1} {:>10.1}", "all", all(before), all(with));
}

/// A list of engines, preceded by the Secrets that they reference.
fn list(cluster: &TestCluster, count: usize) -> Value {
    let secret = |index: usize| {
        json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": format!("{SECRET_PREFIX}{index}")},
            "stringData": {"Authorization": "Bearer of-the-secret"},
        })
    };
    let engine = |index: usize| {
        let mut engine = manifests::recorder_engine(cluster, &format!("engine-{index}"));
        engine["spec"]["kafka"]["replicationFactor"] = json!(1);
        engine["spec"]["kafka"]["deletionPolicy"] = json!("Delete");
        if index.is_multiple_of(SECRET_EVERY) {
            let headers = json!({"secret": {"name": format!("{SECRET_PREFIX}{index}")}});
            engine["spec"]["agents"][0]["app"]["deliverHeaders"] = headers;
        }
        engine
    };
    let secrets = (0..count).step_by(SECRET_EVERY).map(secret);
    let items: Vec<Value> = secrets.chain((0..count).map(engine)).collect();
    json!({"apiVersion": "v1", "kind": "List", "items": items})
}

fn ready(namespaces: &[Namespace]) -> Result<usize> {
    let mut ready = 0;
    for namespace in namespaces {
        let engines = namespace.list_json("decisionengine", "")?;
        ready += engines
            .iter()
            .filter(|engine| decree_e2e::fixtures::agents::status_of(engine, "Ready") == Some("True"))
            .count();
    }
    Ok(ready)
}

/// The operator's resource usage while idle.
struct IdleUsage {
    /// The leader's resident memory in MB.
    memory: f64,
    /// The file-backed part of that memory.
    program: f64,
    /// The leader's CPU usage in cores.
    cpu: f64,
    /// API requests per minute from all replicas, by verb and resource.
    request_rates: BTreeMap<String, f64>,
}

impl IdleUsage {
    /// Waits for the operator to settle, then measures for `duration`.
    fn of(cluster: &TestCluster, duration: Duration) -> Result<Self> {
        std::thread::sleep(SETTLE_TIME);
        let leader = leader(cluster)?;
        let mut requests = Requests::from_end(cluster)?;
        let usage = Usage::of(leader)?;
        std::thread::sleep(duration);
        let request_rates = requests.count_new()?;
        let (memory, cpu) = usage.read()?;
        let per_minute =
            |(what, count): (String, usize)| (what, count as f64 * 60.0 / duration.as_secs_f64());
        let request_rates = request_rates.into_iter().map(per_minute).collect();
        Ok(Self { memory, program: mb(program_kib(leader)?), cpu, request_rates })
    }
}

/// Reads the operator's requests from the audit log, starting at its current end.
struct Requests(BufReader<File>);

impl Requests {
    fn from_end(cluster: &TestCluster) -> Result<Self> {
        let path = cluster.operator_audit_log();
        let mut file = File::open(&path).with_context(|| format!("open {}", path.display()))?;
        file.seek(SeekFrom::End(0)).with_context(|| format!("seek to the end of {}", path.display()))?;
        Ok(Self(BufReader::new(file)))
    }

    /// Counts new requests by verb and resource.
    fn count_new(&mut self) -> Result<BTreeMap<String, usize>> {
        let mut counts = BTreeMap::new();
        let mut line = String::new();
        while self.0.read_line(&mut line).context("read the audit log")? > 0 {
            let request: Value = serde_json::from_str(&line).with_context(|| format!("read {line:?}"))?;
            let word = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let verb = word(&request["verb"]);
            let object = &request["objectRef"];
            let resource = [word(&object["resource"]), word(&object["subresource"])];
            let resource = resource.iter().filter(|part| !part.is_empty()).cloned().collect::<Vec<_>>();
            let suffix =
                if word(&object["name"]).starts_with(SECRET_PREFIX) { " referenced by engines" } else { "" };
            *counts.entry(format!("{verb} {}{suffix}", resource.join("/"))).or_default() += 1;
            line.clear();
        }
        Ok(counts)
    }
}

/// PID of the operator's leader.
fn leader(cluster: &TestCluster) -> Result<u32> {
    let pod = cluster.kubectl_json(&["--namespace", NAMESPACE, "get", "pod", &install::leader(cluster)?])?;
    Ok(cluster.container_process(&pod, "operator")?.id())
}
