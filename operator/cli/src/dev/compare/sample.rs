//! Sends a read to several copies at one position, and finds the differences that come from their state.
//!
//! A barrier before and after the reads proves that no command was committed between them. A read may use the real
//! clock and random numbers, so a difference counts only if each copy repeats its own value.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use decree_wire::attributes::header::POSITION;
use futures::future::{join_all, try_join_all};
use http::{Method, Request};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::report::Finding;
use crate::client::sidecar::status::Status;
use crate::dev::agent::Agent;
use crate::dev::class::Statuses;
use crate::render::compare::difference::{Difference, Place, between};
use crate::render::compare::response::Response;

pub(in crate::dev) const MAX_RESPONSE_BYTES: usize = 8 << 20;
/// A copy that takes longer to catch up is left out.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(3);
/// The sidecars append entries of their own, so the position can move although writes are held.
const ATTEMPTS: usize = 5;
/// A differing read is repeated this often, so that a random value hardly repeats by chance.
const REPEATS: usize = 5;
/// After this time, a read that has been repeated once is not repeated again.
const REPEAT_TIMEOUT: Duration = Duration::from_secs(2);

/// A read, and what to compare of its responses.
pub(super) struct Sampler<'a> {
    pub(super) request: &'a Request<Bytes>,
    pub(super) address: fn(&Agent) -> SocketAddr,
    pub(super) ignored: &'a [String],
    pub(super) is_wanted: &'a dyn Fn(&Place) -> bool,
}

#[derive(Debug)]
pub(super) struct Sample<'a> {
    pub(super) finding: Finding<'a>,
    /// The places that differed, but also between two responses of one copy.
    pub(super) volatile: Vec<Place>,
}

pub(super) fn ready<'a>(agents: &'a [Agent], statuses: &Statuses) -> Vec<&'a Agent> {
    select(agents, statuses, |status| status.ready)
}

pub(super) fn select<'a>(
    agents: &'a [Agent],
    statuses: &Statuses,
    is_wanted: fn(&Status) -> bool,
) -> Vec<&'a Agent> {
    let all = agents.iter().zip(statuses);
    all.filter(|(_, status)| status.as_ref().is_some_and(is_wanted)).map(|(agent, _)| agent).collect()
}

impl Sampler<'_> {
    /// The caller limits the time.
    pub(super) async fn take<'a>(&self, agents: &[&'a Agent]) -> Result<Sample<'a>> {
        for _ in 0..ATTEMPTS {
            let positions = join_all(agents.iter().map(|agent| barrier(agent))).await;
            let reached = agents.iter().zip(positions).filter_map(|(agent, at)| Some((*agent, at.ok()?)));
            let (agents, positions): (Vec<_>, Vec<_>) = reached.unzip();
            ensure!(agents.len() >= 2, "fewer than two copies are ready and up to date");
            let position = positions.into_iter().min().unwrap_or_default();
            let responses = self.send_to_all(&agents).await?;
            let mut differences = between(&responses);
            differences.retain(|found| (self.is_wanted)(&found.place));
            let is_equal = differences.is_empty();
            let volatile = self.remove_volatile(&agents, &responses, &mut differences).await?;
            if is_equal || barrier(agents[0]).await? == position {
                let names = agents.iter().map(|agent| agent.name.as_str()).collect();
                return Ok(Sample { finding: Finding { position, names, responses, differences }, volatile });
            }
        }
        bail!("commands kept arriving")
    }

    async fn remove_volatile(
        &self,
        agents: &[&Agent],
        responses: &[Response],
        differences: &mut Vec<Difference>,
    ) -> Result<Vec<Place>> {
        let started = Instant::now();
        let mut volatile = Vec::new();
        for _ in 0..REPEATS {
            if differences.is_empty() || started.elapsed() > REPEAT_TIMEOUT {
                break;
            }
            let pairs = responses.iter().cloned().zip(self.send_to_all(agents).await?);
            let changes: Vec<_> = pairs.flat_map(|(first, again)| between(&[first, again])).collect();
            let has_changed =
                |found: &mut Difference| changes.iter().any(|change| change.place.contains(&found.place));
            volatile.extend(differences.extract_if(.., has_changed).map(|found| found.place));
        }
        Ok(volatile)
    }

    async fn send_to_all(&self, agents: &[&Agent]) -> Result<Vec<Response>> {
        try_join_all(
            agents.iter().map(|agent| async move { self.send(agent).await.context(agent.name.clone()) }),
        )
        .await
    }

    async fn send(&self, agent: &Agent) -> Result<Response> {
        let stream = TcpStream::connect((self.address)(agent)).await?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
        let (head, body) = sender.send_request(self.request.clone().map(Full::new)).await?.into_parts();
        // Such a response says nothing about the copy's state.
        ensure!(!matches!(head.status.as_u16(), 408 | 429 | 502..=504), "it responded with {}", head.status);
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await.map_err(|error| anyhow!(error))?;
        Ok(Response::new(&head, &body.to_bytes()).without(self.ignored))
    }
}

/// Waits until the agent has applied everything that is committed, and returns that position.
pub(super) async fn barrier(agent: &Agent) -> Result<u64> {
    let request = async { agent.connect().await?.send(Method::POST, "/v1/barrier").await };
    let response = timeout(BARRIER_TIMEOUT, request).await??;
    Ok(response.headers().get(POSITION).context("no position")?.to_str()?.parse()?)
}
