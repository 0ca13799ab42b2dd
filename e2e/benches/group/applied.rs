//! What users wait for: proxied queries, applied writes and replay with Open Policy Agent.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use decree_bench::agents::{Agents, Programs};
use decree_bench::builds::Build;
use decree_bench::clients::{Load, Sample};
use decree_bench::http::{HttpConnection, json_payload, with_json};
use decree_bench::rates::Rates;
use decree_bench::report::{Row, Series};
use decree_bench::results::Quantity;
use decree_bench::rounds::{MEMBERS, PAYLOAD, Turn, turns};
use http_body_util::Full;
use hyper::Request;
use serde_json::{Value, json};
use tokio::task::block_in_place;

use crate::etcd;
use crate::servers::Server;

/// Writes overwrite this many keys in turn, so that the state does not grow.
const KEYS: usize = 1000;

/// Each build's name and group.
type Groups<'a> = Vec<(&'a str, Agents<'a>)>;

pub(crate) struct OpaBenchmark<'a> {
    pub(crate) rates: &'a Rates,
    pub(crate) builds: &'a [Build],
    pub(crate) opa: &'a Path,
    pub(crate) etcd: &'a etcd::Cluster,
    pub(crate) measures_replay: bool,
}

impl OpaBenchmark<'_> {
    pub(crate) async fn queries(&self) -> Result<()> {
        let programs = Programs::of_each(self.builds.to_vec(), self.opa);
        let groups = start_groups(&programs, |_| {})?;
        let opa = block_in_place(|| Server::opa(self.opa))?;
        let nginx = block_in_place(|| Server::nginx(opa.address))?;
        for server in groups.iter().map(|(_, agents)| agents.proxy_address(0)).chain([opa.address]) {
            let status = HttpConnection::connect(server).await?.send(put(0)?).await?;
            ensure!(status == 204, "writing the document returned status {status}");
        }
        // A follower's default read asks the leader. The previous release's is local.
        for mode in [None, Some("local"), Some("barrier")] {
            let work = mode.map_or("Query in OPA".into(), |mode| format!("Query in OPA, {mode}"));
            let through_follower = async |agents: &Agents<'_>, load: Load| {
                let follower = block_in_place(|| agents.follower())?;
                load.send(
                    &[agents.proxy_address(follower)],
                    &[agents.sidecar_pid(follower)],
                    200,
                    move || query(mode),
                )
                .await
            };
            let through_nginx =
                async |load: Load| load.send(&[nginx.address], &[], 200, || query(None)).await;
            self.rates.compare(&work, &groups, through_follower, "nginx", through_nginx).await?;

            let beside_writer = async |agents: &Agents<'_>, load: Load| {
                let leader = block_in_place(|| agents.with_role("Leader"))?;
                with_writer(agents.proxy_address(leader), load, through_follower(agents, load)).await
            };
            let nginx_beside_writer =
                async |load| with_writer(nginx.address, load, through_nginx(load)).await;
            let most = Rates {
                clients: self.rates.clients.iter().copied().max().into_iter().collect(),
                ..self.rates.clone()
            };
            most.compare(
                &format!("{work}, with a writer"),
                &groups,
                beside_writer,
                "nginx",
                nginx_beside_writer,
            )
            .await?;
        }
        Ok(())
    }

    pub(crate) async fn writes(&self) -> Result<()> {
        self.write_and_replay("in OPA", |_| {}).await
    }

    pub(crate) async fn writes_with_keys(&self) -> Result<()> {
        self.write_and_replay("in OPA with keys", add_keys).await
    }

    async fn write_and_replay(&self, title: &str, edit: fn(&mut Value)) -> Result<()> {
        let programs = Programs::of_each(self.builds.to_vec(), self.opa);
        let groups = start_groups(&programs, edit)?;
        self.etcd.compare(self.rates, &format!("PUT {title}"), &groups, write).await?;
        if self.measures_replay {
            self.replay(&format!("Replay {title}"), groups).await?;
        }
        Ok(())
    }

    /// The baseline is one client that writes to OPA directly.
    async fn replay(&self, work: &str, mut groups: Groups<'_>) -> Result<()> {
        let opa = block_in_place(|| Server::opa(self.opa))?;
        let mut baseline = Series::default();
        let mut replays = vec![Series::default(); groups.len()];
        for turn in turns(self.rates.report.rounds, groups.len()) {
            match turn {
                Turn::Baseline => {
                    let sample = self.rates.load(1).send(&[opa.address], &[], 204, next_put).await?;
                    baseline.values.push(sample.rate());
                }
                Turn::Build(n) => replays[n].values.push(block_in_place(|| replay_rate(&mut groups[n].1))?),
            }
        }
        let rows: Vec<_> = groups
            .iter()
            .zip(replays)
            .map(|((build, _), measured)| Row { build, measured, baseline: baseline.clone() })
            .collect();
        self.rates.report.add(work, "OPA alone", Quantity::Rate, &rows)
    }
}

fn start_groups(builds: &[Programs], edit: fn(&mut Value)) -> Result<Groups<'_>> {
    let mut groups = Vec::new();
    for programs in builds {
        let agents = block_in_place(|| Agents::start_with(programs, MEMBERS, Value::Null, edit))?;
        groups.push((programs.name.as_str(), agents));
    }
    Ok(groups)
}

fn add_keys(settings: &mut Value) {
    let rule = json!({"methods": ["PUT"], "pathPrefix": "/v1/data/keys/", "key": {"segment": 4}});
    settings["classes"]["bench"]["extensions"] = json!({"concurrency": {"limit": 64, "rules": [rule]}});
}

async fn write(agents: &Agents<'_>, load: Load) -> Result<Sample> {
    let leader = block_in_place(|| agents.with_role("Leader"))?;
    let members: [usize; MEMBERS] = std::array::from_fn(|n| (leader + n) % MEMBERS);
    let proxies = members.map(|n| agents.proxy_address(n));
    let pids = members.map(|n| agents.sidecar_pid(n));
    let sample = load.send(&proxies, &pids, 204, next_put).await?;
    sample.settle(&members.map(|n| agents.api_address(n))).await
}

/// Replaces a follower, and returns its positions per second from the first applied command to the last.
fn replay_rate(agents: &mut Agents<'_>) -> Result<f64> {
    let samples = RefCell::new(Vec::new());
    agents.replace(agents.follower()?, |status| {
        // The log's first entries are not commands, and are processed before the application is up.
        if let Some(position) = status["replica"]["position"].as_u64().filter(|position| *position > 100) {
            samples.borrow_mut().push((position, Instant::now()));
        }
    })?;
    let mut samples = samples.into_inner();
    samples.dedup_by_key(|(position, _)| *position);
    let [(first, started), .., (last, ended)] = samples[..] else {
        bail!("the replay was too short to measure")
    };
    Ok((last - first) as f64 / (ended - started).as_secs_f64())
}

/// Measures `reads` while one client writes to `server`.
async fn with_writer(
    server: SocketAddr,
    load: Load,
    reads: impl Future<Output = Result<Sample>>,
) -> Result<Sample> {
    let servers = [server];
    let writes = Load { clients: 1, ..load }.send(&servers, &[], 204, next_put);
    Ok(tokio::try_join!(reads, writes)?.0)
}

fn query(mode: Option<&'static str>) -> Result<Request<Full<Bytes>>> {
    let mut request = Request::post("/v1/data/keys/k0");
    if let Some(mode) = mode {
        request = request.header("decree-read", mode);
    }
    with_json(request, Bytes::from_static(br#"{"input":{}}"#))
}

fn put(key: usize) -> Result<Request<Full<Bytes>>> {
    with_json(Request::put(format!("/v1/data/keys/k{key}")), json_payload(PAYLOAD))
}

fn next_put() -> Result<Request<Full<Bytes>>> {
    static WRITES: AtomicUsize = AtomicUsize::new(0);
    put(WRITES.fetch_add(1, Ordering::Relaxed) % KEYS)
}
