//! A TCP proxy that simulates a network partition: connections stay open, but no data passes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use decree_sidecar::backend::raft::peers::Target;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

pub(crate) struct Proxy {
    address: SocketAddr,
    partitioned: watch::Sender<bool>,
    connections: Arc<AtomicUsize>,
}

impl Proxy {
    pub(crate) async fn start(to: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (partitioned, state) = watch::channel(false);
        let connections = Arc::new(AtomicUsize::new(0));
        let count = connections.clone();
        tokio::spawn(async move {
            loop {
                let (from, _) = listener.accept().await.unwrap();
                count.fetch_add(1, Ordering::SeqCst);
                let to = TcpStream::connect(to).await.unwrap();
                let (from_read, from_write) = from.into_split();
                let (to_read, to_write) = to.into_split();
                tokio::spawn(forward(from_read, to_write, state.clone()));
                tokio::spawn(forward(to_read, from_write, state.clone()));
            }
        });
        Self { address, partitioned, connections }
    }

    pub(crate) fn target(&self, pod: &str) -> Target {
        Target { pod: pod.into(), address: self.address.to_string() }
    }

    pub(crate) fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }

    /// Stops forwarding data on all connections until [`Self::heal`] is called.
    pub(crate) fn partition(&self) {
        self.partitioned.send_replace(true);
    }

    pub(crate) fn heal(&self) {
        self.partitioned.send_replace(false);
    }
}

async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut partitioned: watch::Receiver<bool>,
) -> Option<()> {
    let mut bytes = vec![0; 1 << 16];
    loop {
        let count = from.read(&mut bytes).await.ok().filter(|count| *count > 0)?;
        partitioned.wait_for(|partitioned| !partitioned).await.ok()?;
        to.write_all(&bytes[..count]).await.ok()?;
    }
}
