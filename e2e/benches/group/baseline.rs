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
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, mpsc, oneshot, watch};

use crate::{MEMBERS, PAYLOAD, Turn, again, side_by_side};

/// Maximum batch size, larger than any client count.
const MAX_BATCH: usize = 1024;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A payload, and the channel to notify once a quorum has it on disk.
type Waiting = (Vec<u8>, oneshot::Sender<()>);
type Queue = mpsc::Sender<Waiting>;

/// The baseline cluster. Its members are threads that run until the process exits.
pub(crate) struct Least {
    leader: SocketAddr,
    /// HTTP endpoint that accepts the same proposals as a sidecar.
    pub(crate) http: SocketAddr,
    _folder: tempfile::TempDir,
}

impl Least {
    pub(crate) async fn start() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let file = |n: usize| File::create(folder.path().join(n.to_string()));
        let mut followers = Vec::new();
        for n in 1..MEMBERS {
            let (listener, log) = (std::net::TcpListener::bind("127.0.0.1:0")?, file(n)?);
            followers.push(listener.local_addr()?);
            member(move || follow(&listener, log));
        }
        let (log, (leads, leader)) = (file(0)?, oneshot::channel());
        member(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(lead(log, &followers, leads))
        });
        let (leader, queue) = leader.await.context("the leader did not start")?;
        // Serve HTTP off the leader's thread, so that requests are read while it blocks on the disk.
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let http = listener.local_addr()?;
        tokio::spawn(accept(listener, queue, serve_http));
        Ok(Self { leader, http, _folder: folder })
    }

    pub(crate) async fn turn(&self, clients: usize, turn: Duration) -> Result<Turn> {
        let mut running = Vec::new();
        for _ in 0..clients {
            let stream = Arc::new(Mutex::new(connect(self.leader).await?));
            running.push(again(turn, move || {
                let stream = stream.clone();
                async move {
                    let mut stream = stream.lock().await;
                    stream.write_all(&[7; PAYLOAD]).await?;
                    let answered = tokio::time::timeout(REQUEST_TIMEOUT, stream.read_exact(&mut [0])).await;
                    answered.context("request timed out")?.context("the leader exited")?;
                    Ok(())
                }
            }));
        }
        side_by_side(&[], turn, running).await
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
    leads: oneshot::Sender<(SocketAddr, Queue)>,
) -> Result<()> {
    let (has, mut had) = watch::channel(0_u64);
    let has = Arc::new(has);
    let mut ways = Vec::new();
    for follower in followers {
        let (mut answers, way) = connect(*follower).await?.into_split();
        let has = has.clone();
        tokio::spawn(async move {
            for number in 1.. {
                if answers.read_exact(&mut [0]).await.is_err() {
                    return;
                }
                // One of the two followers completes the quorum.
                has.send_if_modified(|had| std::mem::replace(had, number.max(*had)) < number);
            }
        });
        ways.push(way);
    }
    // Drop this sender so that waiting fails once both followers are gone.
    drop(has);
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let (queue, mut waiting) = mpsc::channel(MAX_BATCH);
    let _ = leads.send((listener.local_addr()?, queue.clone()));
    tokio::spawn(accept(listener, queue, serve));
    for number in 1.. {
        let mut batch: Vec<Waiting> = Vec::new();
        if waiting.recv_many(&mut batch, MAX_BATCH).await == 0 {
            break;
        }
        let bytes: Vec<u8> = batch.iter().flat_map(|(payload, _)| payload).copied().collect();
        let framed = [&u32::try_from(bytes.len())?.to_be_bytes(), &bytes[..]].concat();
        for way in &mut ways {
            way.write_all(&framed).await?;
        }
        // Blocking is fine here, because the leader has no other work.
        log.write_all(&bytes)?;
        log.sync_data()?;
        had.wait_for(|had| *had >= number).await?;
        for (_, answer) in batch {
            let _ = answer.send(());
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
    let take = async |request: Request<Incoming>| {
        let ordered = async { order(request.into_body().collect().await?.to_bytes().to_vec(), &queue).await };
        let status = if ordered.await.is_ok() { StatusCode::ACCEPTED } else { StatusCode::BAD_GATEWAY };
        let mut response = Response::new(Empty::<Bytes>::new());
        *response.status_mut() = status;
        Ok::<_, Infallible>(response)
    };
    Ok(hyper::server::conn::http1::Builder::new()
        .serve_connection(TokioIo::new(client), service_fn(take))
        .await?)
}

async fn order(payload: Vec<u8>, queue: &Queue) -> Result<()> {
    let (answer, answered) = oneshot::channel();
    queue.send((payload, answer)).await?;
    Ok(answered.await?)
}

fn follow(listener: &std::net::TcpListener, mut log: File) -> Result<()> {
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
