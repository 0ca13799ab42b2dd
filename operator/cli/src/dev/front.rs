//! The address for clients. Like a Service, it spreads connections over the ready agents.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, anyhow};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::agent::Agent;
use super::class::Statuses;
use super::compare::{reads, relay};

/// Each connection takes two file descriptors, of usually 1,024. Further clients wait to be accepted.
const MAX_CONNECTIONS: usize = 400;
/// How long a connection waits for a ready agent. It then goes to any sidecar, whose 503 explains the problem.
const READY_TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Binds `HOST:PORT`, or `PORT` or `:PORT` on localhost.
pub(super) async fn listen(address: &str) -> Result<TcpListener> {
    let port = address.strip_prefix(':').unwrap_or(address).parse::<u16>();
    let address = port.map_or(address.to_owned(), |port| format!("127.0.0.1:{port}"));
    TcpListener::bind(&address).await.map_err(|error| match error.kind() {
        ErrorKind::AddrInUse => anyhow!("{address} is already in use. Choose another address with --listen."),
        _ => anyhow!("cannot listen on {address}: {error}. Pass HOST:PORT or PORT to --listen."),
    })
}

/// Runs until dropped. Clients of a class with `apply` call the application itself, which proposes the commands.
/// With `reads`, requests are relayed one by one, so that they can be compared.
pub(super) async fn serve(
    listener: TcpListener,
    agents: &[Agent],
    replicates: bool,
    reads: Option<reads::Handle>,
    statuses: watch::Receiver<Statuses>,
) {
    let target =
        |(index, agent): (usize, &Agent)| (index, if replicates { agent.proxy } else { agent.application });
    let mut targets: Vec<_> = agents.iter().enumerate().map(target).collect();
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = connections.join_next() => {}
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((client, _)) => {
                    connections.spawn(forward(client, targets.clone(), reads.clone(), statuses.clone()));
                    targets.rotate_left(1);
                }
                Err(_) => sleep(ACCEPT_RETRY_DELAY).await,
            },
        }
    }
}

async fn forward(
    mut client: TcpStream,
    mut targets: Vec<(usize, SocketAddr)>,
    reads: Option<reads::Handle>,
    mut statuses: watch::Receiver<Statuses>,
) -> Result<()> {
    let any_ready = |statuses: &Statuses| statuses.iter().flatten().any(|status| status.ready);
    drop(timeout(READY_TIMEOUT, statuses.wait_for(any_ready)).await);
    targets.sort_by_key(|(index, _)| !statuses.borrow()[*index].as_ref().is_some_and(|status| status.ready));
    let addresses: Vec<_> = targets.into_iter().map(|(_, address)| address).collect();
    let mut agent = timeout(READY_TIMEOUT, TcpStream::connect(&addresses[..])).await??;
    client.set_nodelay(true).and(agent.set_nodelay(true))?;
    if let Some(reads) = reads
        && !relay::is_http2(&client).await?
    {
        return relay::run(client, agent, reads).await;
    }
    tokio::io::copy_bidirectional(&mut client, &mut agent).await?;
    Ok(())
}
