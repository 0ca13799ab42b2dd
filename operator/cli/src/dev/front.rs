//! The address for clients. Like a Service, it spreads connections over the ready agents.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow};
use decree_sidecar::runtime::fd_limit;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::class::Class;
use super::compare::reads;
use super::configuration::Launch;
use super::recent_reads::RecentReads;
use super::relay::{self, Observers};
use super::router::Router;

/// Each connection takes two file descriptors, of usually 1,024. Further clients wait to be accepted. A concurrency
/// above 128 adds to it.
const MAX_CONNECTIONS: usize = 400;
/// Connections that wait to be accepted.
const BACKLOG: i32 = 4096;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Binds `HOST:PORT`, or `PORT` or `:PORT` on localhost.
pub(super) async fn listen(address: &str) -> Result<TcpListener> {
    let port = address.strip_prefix(':').unwrap_or(address).parse::<u16>();
    let address = port.map_or(address.to_owned(), |port| format!("127.0.0.1:{port}"));
    let listener = TcpListener::bind(&address).await.map_err(|error| match error.kind() {
        ErrorKind::AddrInUse => anyhow!("{address} is already in use. Choose another address with --listen."),
        _ => anyhow!("cannot listen on {address}: {error}. Pass HOST:PORT or PORT to --listen."),
    })?;
    rustix::net::listen(&listener, BACKLOG)?;
    Ok(listener)
}

/// Raises the open file limit if the class has a high concurrency. Its applications inherit that.
pub(super) fn reserve_files(launch: &Launch) {
    if extra_connections(launch) > 0 {
        fd_limit::raise();
    }
}

fn extra_connections(launch: &Launch) -> usize {
    launch.settings.extensions.concurrency.as_ref().map_or(0, |concurrency| concurrency.extra() as usize)
}

/// Runs until dropped. Requests are relayed one by one if they, their cookies or the files are compared, or if a
/// connection may have to move to another agent or be held back.
pub(super) async fn serve(
    listener: &TcpListener,
    class: &Class<'_>,
    reads: Option<reads::Handle>,
    holds_requests: bool,
) {
    let follows_cookies = class.launch.stores_cookies && class.launch.copies > 1;
    let relays = holds_requests || reads.is_some() || follows_cookies;
    let recent: Arc<[RecentReads]> = class.agents.iter().map(|agent| agent.reads.clone()).collect();
    let names: Arc<[String]> = class.agents.iter().map(|agent| agent.name.clone()).collect();
    let sessions = follows_cookies.then(|| class.launch.sessions.clone());
    let observers = relays.then_some(Observers { comparison: reads, recent, names, sessions });
    let max_connections = MAX_CONNECTIONS + extra_connections(class.launch);
    let mut connections = JoinSet::new();
    let mut next = 0;
    loop {
        tokio::select! {
            Some(_) = connections.join_next() => {}
            accepted = listener.accept(), if connections.len() < max_connections => match accepted {
                Ok((client, _)) => {
                    connections.spawn(forward(client, class.router.clone(), next, observers.clone()));
                    next = (next + 1) % class.agents.len();
                }
                Err(_) => sleep(ACCEPT_RETRY_DELAY).await,
            },
        }
    }
}

async fn forward(
    mut client: TcpStream,
    router: Router,
    preferred: usize,
    observers: Option<Observers>,
) -> Result<()> {
    client.set_nodelay(true)?;
    if let Some(observers) = observers
        && !relay::is_http2(&client).await?
    {
        return relay::run(client, router, preferred, observers).await;
    }
    let mut lease = router.lease(preferred).await;
    let mut agent = lease.connect().await?;
    tokio::io::copy_bidirectional(&mut client, &mut agent).await?;
    Ok(())
}
