//! Three etcd members on loopback with default settings, and gRPC clients that put keys.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::{BufMut, Bytes, BytesMut};
use decree_bench::clients::{Load, Sample, repeat_for, run_clients};
use decree_bench::ports::free_address;
use decree_bench::rates::Rates;
use decree_bench::relay;
use decree_bench::rounds::{MEMBERS, PAYLOAD};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;

pub(crate) const NAME: &str = "etcd";
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const PUT_TIMEOUT: Duration = Duration::from_secs(20);

/// The etcd processes, killed on drop.
pub(crate) struct Cluster {
    children: Vec<Child>,
    _directory: tempfile::TempDir,
    /// Client addresses, leader first.
    clients: Vec<SocketAddr>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Cluster {
    /// `round_trip` is added between the members.
    pub(crate) async fn start(etcd: &Path, round_trip: Duration) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let peers = (0..MEMBERS).map(|_| free_address()).collect::<Result<Vec<_>>>()?;
        let clients = (0..MEMBERS).map(|_| free_address()).collect::<Result<Vec<_>>>()?;
        let advertised =
            peers.iter().map(|peer| relay::delayed(*peer, round_trip)).collect::<Result<Vec<_>>>()?;
        let all: Vec<_> =
            advertised.iter().enumerate().map(|(n, peer)| format!("m{n}=http://{peer}")).collect();
        let mut children = Vec::new();
        for n in 0..MEMBERS {
            let peer = format!("http://{}", peers[n]);
            let client = format!("http://{}", clients[n]);
            let mut command = Command::new(etcd);
            command
                .arg(format!("--name=m{n}"))
                .arg(format!("--data-dir={}", directory.path().join(n.to_string()).display()));
            command
                .arg(format!("--listen-peer-urls={peer}"))
                .arg(format!("--initial-advertise-peer-urls=http://{}", advertised[n]));
            command
                .arg(format!("--listen-client-urls={client}"))
                .arg(format!("--advertise-client-urls={client}"));
            command.arg(format!("--initial-cluster={}", all.join(","))).arg("--log-level=error");
            command.stdout(Stdio::null()).stderr(Stdio::null());
            children.push(command.spawn().with_context(|| format!("start {}", etcd.display()))?);
        }
        let mut cluster = Self { children, _directory: directory, clients };
        cluster.leader_first().await?;
        Ok(cluster)
    }

    async fn leader_first(&mut self) -> Result<()> {
        let started = Instant::now();
        loop {
            for n in 0..MEMBERS {
                let url = format!("http://{}/v3/maintenance/status", self.clients[n]);
                let is_leader = tokio::task::spawn_blocking(move || is_leader(&url)).await?;
                if is_leader.unwrap_or(false) {
                    self.children.swap(0, n);
                    self.clients.swap(0, n);
                    return Ok(());
                }
            }
            ensure!(started.elapsed() < READY_TIMEOUT, "etcd has no leader after {READY_TIMEOUT:?}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Calls [`Rates::compare`] with this cluster as the baseline.
    pub(crate) async fn compare<S>(
        &self,
        rates: &Rates,
        work: &str,
        builds: &[(&str, S)],
        run: impl AsyncFn(&S, Load) -> Result<Sample>,
    ) -> Result<()> {
        let value = || Bytes::from_static(&[7; PAYLOAD]);
        rates.compare(work, builds, run, NAME, async |load| self.write(load, value).await).await
    }

    /// Each put has a new key, and the next result of `value`.
    pub(crate) async fn write(
        &self,
        load: Load,
        value: impl Fn() -> Bytes + Clone + Send + 'static,
    ) -> Result<Sample> {
        static KEYS: AtomicU64 = AtomicU64::new(0);
        let mut running = Vec::new();
        for member in load.servers(&self.clients) {
            let connection = connect(member).await?;
            let value = value.clone();
            running.push(repeat_for(load.duration, move || {
                let key = format!("key-{}", KEYS.fetch_add(1, Ordering::Relaxed));
                put(connection.clone(), key, value())
            }));
        }
        run_clients(&self.pids(), running).await
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.children.iter().map(Child::id).collect()
    }
}

/// Whether the member at this URL is the leader.
fn is_leader(url: &str) -> Result<bool> {
    let status: serde_json::Value =
        ureq::post(url).send_json(serde_json::json!({}))?.body_mut().read_json()?;
    Ok(status["leader"].is_string() && status["leader"] == status["header"]["member_id"])
}

async fn connect(to: SocketAddr) -> Result<SendRequest<Full<Bytes>>> {
    let stream = TcpStream::connect(to).await?;
    stream.set_nodelay(true)?;
    let (connection, driver) = handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    tokio::spawn(driver);
    Ok(connection)
}

/// Sends an `etcdserverpb.PutRequest`: key in field 1 and value in field 2, after gRPC's flag and length
/// prefix.
async fn put(mut connection: SendRequest<Full<Bytes>>, key: String, value: Bytes) -> Result<()> {
    let mut message = BytesMut::new();
    for (field, bytes) in [(0x0a, key.as_bytes()), (0x12, &value[..])] {
        message.put_u8(field);
        let mut length = bytes.len();
        while length >= 0x80 {
            message.put_u8(u8::try_from(length & 0x7f)? | 0x80);
            length >>= 7;
        }
        message.put_u8(u8::try_from(length)?);
        message.put_slice(bytes);
    }
    let mut body = BytesMut::new();
    body.put_u8(0);
    body.put_u32(u32::try_from(message.len())?);
    body.put_slice(&message);
    let request = hyper::Request::post("http://etcd/etcdserverpb.KV/Put")
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Full::new(body.freeze()))?;
    let exchange = async {
        let response = connection.send_request(request).await?;
        ensure!(response.status() == 200, "put returned HTTP status {}", response.status());
        let body = response.into_body().collect().await?;
        match body.trailers().and_then(|trailers| trailers.get("grpc-status")) {
            Some(status) if status == "0" => Ok(()),
            other => bail!("put returned gRPC status {other:?}"),
        }
    };
    tokio::time::timeout(PUT_TIMEOUT, exchange).await.context("request timed out")?
}
