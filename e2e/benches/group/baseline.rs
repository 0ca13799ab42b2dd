//! Minimal replication baseline: a fixed leader and two followers, with only TCP and fdatasync, optionally
//! behind HTTP. A group or etcd additionally pays for elections, storage integrity, TLS and reads.

use std::convert::Infallible;
use std::fs::File;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use decree_bench::clients::{Load, Sample, repeat_for, run_clients};
use decree_bench::rounds::{MEMBERS, PAYLOAD};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, mpsc, oneshot, watch};

/// Maximum batch size, larger than any client count.
const MAX_BATCH: usize = 1024;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A payload, and the channel to notify once a quorum has it on disk.
type Pending = (Vec<u8>, oneshot::Sender<()>);
type Queue = mpsc::Sender<Pending>;

/// The baseline cluster. Its members are threads that run until the process exits.
pub(crate) struct Baseline {
    leader: SocketAddr,
    /// HTTP endpoint that accepts the same proposals as a sidecar.
    pub(crate) http: SocketAddr,
    _directory: tempfile::TempDir,
}

impl Baseline {
    pub(crate) async fn start() -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let file = |n: usize| File::create(directory.path().join(n.to_string()));
        let mut followers = Vec::new();
        for n in 1..MEMBERS {
            let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
            let log = file(n)?;
            followers.push(listener.local_addr()?);
            member(move || run_follower(&listener, log));
        }
        let log = file(0)?;
        let (started_sender, leader) = oneshot::channel();
        member(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(lead(log, &followers, started_sender))
        });
        let (leader, queue) = leader.await.context("the leader did not start")?;
        // Serve HTTP off the leader's thread, so that requests are read while it blocks on the disk.
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let http = listener.local_addr()?;
        tokio::spawn(accept(listener, queue, serve_http));
        Ok(Self { leader, http, _directory: directory })
    }

    pub(crate) async fn replicate(&self, load: Load) -> Result<Sample> {
        let mut running = Vec::new();
        for _ in 0..load.clients {
            let stream = Arc::new(Mutex::new(connect(self.leader).await?));
            running.push(repeat_for(load.duration, move || {
                let stream = stream.clone();
                async move {
                    let mut stream = stream.lock().await;
                    stream.write_all(&[7; PAYLOAD]).await?;
                    let responded = tokio::time::timeout(REQUEST_TIMEOUT, stream.read_exact(&mut [0])).await;
                    responded.context("request timed out")?.context("the leader exited")?;
                    Ok(())
                }
            }));
        }
        run_clients(&[], running).await
    }
}

/// Spawns a member thread that logs its error.
fn member(run: impl FnOnce() -> Result<()> + Send + 'static) {
    std::thread::spawn(move || run().inspect_err(|error| eprintln!("a member failed: {error:#}")));
}

async fn connect(to: SocketAddr) -> Result<TcpStream> {
    let stream = TcpStream::connect(to).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

async fn lead(
    mut log: File,
    followers: &[SocketAddr],
    started_sender: oneshot::Sender<(SocketAddr, Queue)>,
) -> Result<()> {
    let (acked_sender, mut acked) = watch::channel(0_u64);
    let acked_sender = Arc::new(acked_sender);
    let mut writers = Vec::new();
    for follower in followers {
        let (mut responses, writer) = connect(*follower).await?.into_split();
        let acked_sender = acked_sender.clone();
        tokio::spawn(async move {
            for number in 1.. {
                if responses.read_exact(&mut [0]).await.is_err() {
                    return;
                }
                // One of the two followers completes the quorum.
                acked_sender.send_if_modified(|acked| std::mem::replace(acked, number.max(*acked)) < number);
            }
        });
        writers.push(writer);
    }
    // Drop this sender so that waiting fails once both followers are gone.
    drop(acked_sender);
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let (queue, mut waiting) = mpsc::channel(MAX_BATCH);
    let _ = started_sender.send((listener.local_addr()?, queue.clone()));
    tokio::spawn(accept(listener, queue, serve));
    for number in 1.. {
        let mut batch: Vec<Pending> = Vec::new();
        if waiting.recv_many(&mut batch, MAX_BATCH).await == 0 {
            break;
        }
        let bytes: Vec<u8> = batch.iter().flat_map(|(payload, _)| payload).copied().collect();
        let framed = [&u32::try_from(bytes.len())?.to_be_bytes(), &bytes[..]].concat();
        for writer in &mut writers {
            writer.write_all(&framed).await?;
        }
        // Blocking is fine here, because the leader has no other work.
        log.write_all(&bytes)?;
        log.sync_data()?;
        acked.wait_for(|acked| *acked >= number).await?;
        for (_, response) in batch {
            let _ = response.send(());
        }
    }
    Ok(())
}

async fn accept<F>(listener: TcpListener, queue: Queue, serve: impl Fn(TcpStream, Queue) -> F)
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    while let Ok((client, _)) = listener.accept().await {
        let _ = client.set_nodelay(true);
        tokio::spawn(serve(client, queue.clone()));
    }
}

async fn serve(mut client: TcpStream, queue: Queue) -> Result<()> {
    loop {
        let mut payload = vec![0; PAYLOAD];
        client.read_exact(&mut payload).await?;
        order(payload, &queue).await?;
        client.write_all(&[1]).await?;
    }
}

async fn serve_http(client: TcpStream, queue: Queue) -> Result<()> {
    let handle = async |request: Request<Incoming>| {
        let ordered = async { order(request.into_body().collect().await?.to_bytes().to_vec(), &queue).await };
        let status = if ordered.await.is_ok() { StatusCode::ACCEPTED } else { StatusCode::BAD_GATEWAY };
        let mut response = Response::new(Empty::<Bytes>::new());
        *response.status_mut() = status;
        Ok::<_, Infallible>(response)
    };
    Ok(hyper::server::conn::http1::Builder::new()
        .serve_connection(TokioIo::new(client), service_fn(handle))
        .await?)
}

async fn order(payload: Vec<u8>, queue: &Queue) -> Result<()> {
    let (response, responded) = oneshot::channel();
    queue.send((payload, response)).await?;
    Ok(responded.await?)
}

fn run_follower(listener: &std::net::TcpListener, mut log: File) -> Result<()> {
    let (mut leader, _) = listener.accept()?;
    leader.set_nodelay(true)?;
    loop {
        let mut length = [0; 4];
        leader.read_exact(&mut length)?;
        let mut bytes = vec![0; usize::try_from(u32::from_be_bytes(length))?];
        leader.read_exact(&mut bytes)?;
        log.write_all(&bytes)?;
        log.sync_data()?;
        leader.write_all(&[1])?;
    }
}
