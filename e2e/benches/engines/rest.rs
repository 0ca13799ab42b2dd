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
    watched: Duration,
    progress: &Progress,
) -> Result<()> {
    let shorter = watched / 3;
    progress.say("measuring the operator without engines");
    let before = IdleUsage::of(cluster, shorter)?;
    let namespaces = (0..engines.div_ceil(ENGINES_PER_NAMESPACE))
        .map(|_| cluster.namespace("rest"))
        .collect::<Result<Vec<_>>>()?;
    let begun = Instant::now();
    create(cluster, &namespaces, engines)?;
    progress.say(&format!("{engines} engines were created in {:.0} s", begun.elapsed().as_secs_f64()));
    wait::until(format!("{engines} engines to be ready"), READY_TIMEOUT, || {
        let ready = ready(&namespaces)?;
        if ready >= engines {
            return Ok(Some(()));
        }
        progress.say(&format!("{ready} of {engines} engines are ready"));
        std::thread::sleep(POLL_INTERVAL);
        Ok(None)
    })?;
    let provisioned = begun.elapsed();
    let with = IdleUsage::of(cluster, watched)?;
    println!("\n{engines} idle engines, provisioned in {:.1} s", provisioned.as_secs_f64());
    println!("Measured for {} s without engines and {} s with them\n", shorter.as_secs(), watched.as_secs());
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

/// `named` is the number of referenced Secrets.
fn print(before: &IdleUsage, with: &IdleUsage, named: usize) {
    println!("{:44} {:>10} {:>10}", "", "baseline", "engines");
    println!("{:44} {:>10.1} {:>10.1} MB   goal 40", "leader resident memory", before.memory, with.memory);
    println!("{:44} {:>10.1} {:>10.1} MB", "of which file-backed", before.program, with.program);
    println!("{:44} {:>10.3} {:>10.3} cores", "leader CPU", before.cpu, with.cpu);
    println!("\nAPI requests per minute, all operator replicas\n");
    let asked = before.asked.keys().chain(with.asked.keys()).map(String::as_str);
    for what in asked.chain([SECRET_READS]).collect::<BTreeSet<_>>() {
        let [before, with] = [before, with].map(|rest| rest.asked.get(what).copied().unwrap_or_default());
        let goal =
            if what == SECRET_READS { format!("   goal {named}: one per Secret") } else { String::new() };
        println!("{what:44} {before:>10.1} {with:>10.1}{goal}");
    }
    let all = |rest: &IdleUsage| rest.asked.values().sum::<f64>();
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
    asked: BTreeMap<String, f64>,
}

impl IdleUsage {
    /// Waits for the operator to settle, then measures for `watched`.
    fn of(cluster: &TestCluster, watched: Duration) -> Result<Self> {
        std::thread::sleep(SETTLE_TIME);
        let leader = leader(cluster)?;
        let (mut requests, usage) = (Requests::from_here(cluster)?, Usage::of(leader)?);
        std::thread::sleep(watched);
        let asked = requests.counted()?;
        let (memory, cpu) = usage.read()?;
        let a_minute = |(what, count): (String, usize)| (what, count as f64 * 60.0 / watched.as_secs_f64());
        let asked = asked.into_iter().map(a_minute).collect();
        Ok(Self { memory, program: mb(program_kib(leader)?), cpu, asked })
    }
}

/// Reads the operator's requests from the audit log, starting at its current end.
struct Requests(BufReader<File>);

impl Requests {
    fn from_here(cluster: &TestCluster) -> Result<Self> {
        let path = cluster.operators_requests();
        let mut file = File::open(&path).with_context(|| format!("open {}", path.display()))?;
        file.seek(SeekFrom::End(0)).with_context(|| format!("seek to the end of {}", path.display()))?;
        Ok(Self(BufReader::new(file)))
    }

    /// Counts new requests by verb and resource.
    fn counted(&mut self) -> Result<BTreeMap<String, usize>> {
        let mut counts = BTreeMap::new();
        let mut line = String::new();
        while self.0.read_line(&mut line).context("read the audit log")? > 0 {
            let request: Value = serde_json::from_str(&line).with_context(|| format!("read {line:?}"))?;
            let word = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let (verb, of) = (word(&request["verb"]), &request["objectRef"]);
            let resource = [word(&of["resource"]), word(&of["subresource"])];
            let resource = resource.iter().filter(|part| !part.is_empty()).cloned().collect::<Vec<_>>();
            let whose =
                if word(&of["name"]).starts_with(SECRET_PREFIX) { " referenced by engines" } else { "" };
            *counts.entry(format!("{verb} {}{whose}", resource.join("/"))).or_default() += 1;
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
