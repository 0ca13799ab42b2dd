//! What the operator holds, burns and asks for while many engines rest, beside the same before there were any.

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

/// So many engines a namespace.
const EACH: usize = 100;
const READY: Duration = Duration::from_secs(900);
/// One of so many engines names a Secret, each its own; `EACH` is a multiple of it.
const SECRET_EVERY: usize = 10;
/// What the names of these begin with, and no other object's.
const NAMED: &str = "headers-";
/// How reading one is counted.
const GET_NAMED: &str = "get secrets that engines name";
/// After the last change nothing is measured for so long.
const CALM: Duration = Duration::from_secs(90);
/// How many are ready is asked so often: it costs the API server more than anything that is measured.
const LOOK: Duration = Duration::from_secs(10);

pub(crate) fn run(
    cluster: &TestCluster,
    engines: usize,
    watched: Duration,
    progress: &Progress,
) -> Result<()> {
    let shorter = watched / 3;
    progress.say("the operator is watched without these engines");
    let before = Rest::of(cluster, shorter)?;
    let namespaces =
        (0..engines.div_ceil(EACH)).map(|_| cluster.namespace("rest")).collect::<Result<Vec<_>>>()?;
    let begun = Instant::now();
    create(cluster, &namespaces, engines)?;
    progress.say(&format!("{engines} engines were created in {:.0} s", begun.elapsed().as_secs_f64()));
    wait::until(format!("{engines} engines to be ready"), READY, || {
        let ready = ready(&namespaces)?;
        if ready >= engines {
            return Ok(Some(()));
        }
        progress.say(&format!("{ready} of {engines} engines are ready"));
        std::thread::sleep(LOOK);
        Ok(None)
    })?;
    let provisioned = begun.elapsed();
    let with = Rest::of(cluster, watched)?;
    println!("\n{engines} engines at rest, provisioned in {:.1} s", provisioned.as_secs_f64());
    println!("Watched for {} s before there were any, and for {} s\n", shorter.as_secs(), watched.as_secs());
    print(&before, &with, engines.div_ceil(SECRET_EVERY));
    Ok(())
}

fn create(cluster: &TestCluster, namespaces: &[Namespace], engines: usize) -> Result<()> {
    std::thread::scope(|scope| {
        let create = move |(index, namespace): (usize, &Namespace)| {
            let count = EACH.min(engines - index * EACH);
            namespace.apply(&list(cluster, count).to_string()).map(drop)
        };
        let creating: Vec<_> =
            namespaces.iter().enumerate().map(|each| scope.spawn(move || create(each))).collect();
        creating
            .into_iter()
            .try_for_each(|thread| thread.join().map_err(|_| anyhow!("who creates engines panicked"))?)
    })
}

/// `named`: how many Secrets engines name.
fn print(before: &Rest, with: &Rest, named: usize) {
    println!("{:44} {:>10} {:>10}", "", "before", "with them");
    println!("{:44} {:>10.1} {:>10.1} MB   goal 40", "the leader holds", before.held, with.held);
    println!("{:44} {:>10.1} {:>10.1} MB", "of that its program", before.program, with.program);
    println!("{:44} {:>10.3} {:>10.3} of a core", "it burns", before.burnt, with.burnt);
    println!("\nWhat all operators ask the API server for meanwhile, a minute\n");
    let asked = before.asked.keys().chain(with.asked.keys()).map(String::as_str);
    for what in asked.chain([GET_NAMED]).collect::<BTreeSet<_>>() {
        let [before, with] = [before, with].map(|rest| rest.asked.get(what).copied().unwrap_or_default());
        let goal =
            if what == GET_NAMED { format!("   goal {named}: so many are named") } else { String::new() };
        println!("{what:44} {before:>10.1} {with:>10.1}{goal}");
    }
    let all = |rest: &Rest| rest.asked.values().sum::<f64>();
    println!("{:44} {:>10.1} {:>10.1}", "all", all(before), all(with));
}

/// Engines, and before them the Secrets that some of them name.
fn list(cluster: &TestCluster, count: usize) -> Value {
    let secret = |index: usize| {
        json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": format!("{NAMED}{index}")},
            "stringData": {"Authorization": "Bearer of-the-secret"},
        })
    };
    let engine = |index: usize| {
        let mut engine = manifests::recorder_engine(cluster, &format!("engine-{index}"));
        engine["spec"]["kafka"]["replicationFactor"] = json!(1);
        engine["spec"]["kafka"]["deletionPolicy"] = json!("Delete");
        if index.is_multiple_of(SECRET_EVERY) {
            let headers = json!({"secret": {"name": format!("{NAMED}{index}")}});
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

/// What the operator takes while nothing changes.
struct Rest {
    /// MB that the leader holds.
    held: f64,
    /// MB of that which are its program.
    program: f64,
    /// The share of one core that it burns.
    burnt: f64,
    /// How often a minute all operators ask, by verb and resource.
    asked: BTreeMap<String, f64>,
}

impl Rest {
    /// Waits until what was done before is over, and watches for so long.
    fn of(cluster: &TestCluster, watched: Duration) -> Result<Self> {
        std::thread::sleep(CALM);
        let leader = leader(cluster)?;
        let (mut requests, usage) = (Requests::from_here(cluster)?, Usage::of(leader)?);
        std::thread::sleep(watched);
        let asked = requests.counted()?;
        let (held, burnt) = usage.read()?;
        let a_minute = |(what, count): (String, usize)| (what, count as f64 * 60.0 / watched.as_secs_f64());
        let asked = asked.into_iter().map(a_minute).collect();
        Ok(Self { held, program: mb(program_kib(leader)?), burnt, asked })
    }
}

/// What the operators ask for, from a moment on.
struct Requests(BufReader<File>);

impl Requests {
    fn from_here(cluster: &TestCluster) -> Result<Self> {
        let path = cluster.operators_requests();
        let mut file = File::open(&path).with_context(|| format!("open {}", path.display()))?;
        file.seek(SeekFrom::End(0)).with_context(|| format!("go to the end of {}", path.display()))?;
        Ok(Self(BufReader::new(file)))
    }

    /// How many there were since, by verb and resource.
    fn counted(&mut self) -> Result<BTreeMap<String, usize>> {
        let mut counts = BTreeMap::new();
        let mut line = String::new();
        while self.0.read_line(&mut line).context("read what the operators asked for")? > 0 {
            let request: Value = serde_json::from_str(&line).with_context(|| format!("read {line:?}"))?;
            let word = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let (verb, of) = (word(&request["verb"]), &request["objectRef"]);
            let resource = [word(&of["resource"]), word(&of["subresource"])];
            let resource = resource.iter().filter(|part| !part.is_empty()).cloned().collect::<Vec<_>>();
            let whose = if word(&of["name"]).starts_with(NAMED) { " that engines name" } else { "" };
            *counts.entry(format!("{verb} {}{whose}", resource.join("/"))).or_default() += 1;
            line.clear();
        }
        Ok(counts)
    }
}

/// The process of the operator that reconciles.
fn leader(cluster: &TestCluster) -> Result<u32> {
    let pod = cluster.kubectl_json(&["--namespace", NAMESPACE, "get", "pod", &install::leader(cluster)?])?;
    Ok(cluster.container_process(&pod, "operator")?.id())
}
