//! Gets the end of a topic, and confirms that the broker which reports it has not been replaced as its leader.
//!
//! A leader that is cut off from its peers keeps reporting its old high watermark, while its successor commits records.
//! Each of those commits has reached a majority of the replicas, which therefore know the new leader's epoch. The reader
//! asks the leader and enough other replicas for a majority, at the same time. librdkafka cannot do that, because it
//! does not say which broker has answered.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest, MetadataRequest, TopicName};
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;

use crate::PARTITION;
use crate::connection::Connection;
use crate::error::{Attempt, Result};
use crate::protocol::channel::Channel;
use crate::protocol::decoder::Decoder;
use crate::protocol::failure::Failure;
use crate::protocol::request::Request;
use crate::protocol::session;

/// Timeout for a broker's response, after which other brokers are tried.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// TLS and SASL are slow on a busy broker.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_IDLE_CONNECTIONS: usize = 16;
/// The values of a `ListOffsets` request for the end of what a consumer may read.
const CONSUMER: BrokerId = BrokerId(-1);
const READ_COMMITTED: i8 = 1;
const LATEST: i64 = -1;

/// The partition's brokers, according to one of them.
#[derive(Debug, PartialEq, Eq)]
struct Route {
    leader: i32,
    epoch: i32,
    replicas: Vec<i32>,
    /// The addresses of the live brokers.
    brokers: BTreeMap<i32, String>,
}

impl Route {
    fn replaces(&self, other: &Self) -> bool {
        self.epoch > other.epoch || self.epoch == other.epoch && self.leader != other.leader
    }

    /// The addresses of the followers that must confirm the leader. Each `turn` starts with another one.
    fn witnesses(&self, turn: usize) -> Result<Vec<&str>, Failure> {
        let needed = self.replicas.len().saturating_sub(1) / 2;
        let followers = self.replicas.iter().filter(|replica| **replica != self.leader);
        let live: Vec<_> = followers.filter_map(|replica| self.brokers.get(replica)).collect();
        if live.len() < needed {
            return Err(Failure::Unreachable("a majority of the topic's replicas is down".into()));
        }
        Ok((0..needed).map(|index| live[(turn + index) % live.len()].as_str()).collect())
    }
}

#[derive(Default)]
struct State {
    /// The last route. After a failure, it only lists the brokers to ask for a new one.
    route: Option<Arc<Route>>,
    is_route_usable: bool,
    /// The number of failures, which selects the brokers for the next attempt.
    turn: usize,
    idle: HashMap<String, Vec<Channel>>,
}

/// Reads the end of one topic. It connects on first use, and needs `DESCRIBE` on the topic.
pub struct HeadReader {
    connection: Connection,
    topic: TopicName,
    timeout: Duration,
    tls: OnceCell<Option<TlsConnector>>,
    state: Mutex<State>,
}

impl fmt::Debug for HeadReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HeadReader").field("topic", &self.topic).finish_non_exhaustive()
    }
}

impl HeadReader {
    /// A read retries for about `timeout`.
    pub fn new(connection: Connection, topic: String, timeout: Duration) -> Self {
        let topic = TopicName(topic.into());
        Self { connection, topic, timeout, tls: OnceCell::new(), state: Mutex::default() }
    }

    /// Returns an offset above every record that a consumer could read before the call.
    pub async fn read(&self) -> Result<i64> {
        let deadline = Instant::now() + self.timeout;
        let tls =
            self.tls.get_or_try_init(async || session::connector(&self.connection, &self.attempt()).await);
        let tls = tls.await?.as_ref();
        loop {
            match self.read_once(tls).await {
                Ok(head) => return Ok(head),
                Err(failure @ (Failure::Untrusted(_) | Failure::Unsupported(_))) => {
                    return Err(failure.into_error(self.attempt()));
                }
                Err(failure) if failure.is_cluster_wide() || Instant::now() >= deadline => {
                    return Err(failure.into_error(self.attempt()));
                }
                Err(failure) => tracing::debug!(?failure, "cannot confirm the topic's end"),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn read_once(&self, tls: Option<&TlsConnector>) -> Result<i64, Failure> {
        let (route, turn) = {
            let state = self.state.lock();
            (state.route.clone().filter(|_| state.is_route_usable), state.turn)
        };
        let confirmed = async {
            let route = match route {
                Some(route) => route,
                None => self.set_route(self.describe(tls, &self.any_broker(turn)).await?),
            };
            self.confirm(tls, &route, turn).await
        };
        match confirmed.await {
            Ok(Some(head)) => Ok(head),
            Ok(None) => Err(Failure::Other("the topic's leader has changed".into())),
            Err(failure) => {
                let mut state = self.state.lock();
                state.is_route_usable = false;
                state.turn = turn + 1;
                Err(failure)
            }
        }
    }

    /// Returns `None` if a follower knows a newer route, which the next attempt uses.
    async fn confirm(
        &self,
        tls: Option<&TlsConnector>,
        route: &Route,
        turn: usize,
    ) -> Result<Option<i64>, Failure> {
        let no_leader = || Failure::Unreachable("the topic has no leader".into());
        let leader = route.brokers.get(&route.leader).ok_or_else(no_leader)?;
        let views = route.witnesses(turn)?.into_iter().map(|witness| self.describe(tls, witness));
        let (head, views) = join(self.list_end(tls, leader, route.epoch), join_all(views)).await;
        for view in views {
            let view = view?;
            if view.replaces(route) {
                self.set_route(view);
                return Ok(None);
            }
        }
        head.map(Some)
    }

    fn set_route(&self, route: Route) -> Arc<Route> {
        let mut state = self.state.lock();
        state.idle.retain(|server, _| route.brokers.values().any(|live| live == server));
        state.is_route_usable = true;
        Arc::clone(state.route.insert(Arc::new(route)))
    }

    fn any_broker(&self, turn: usize) -> String {
        let state = self.state.lock();
        let known = state.route.iter().flat_map(|route| route.brokers.values());
        known.chain(&self.connection.bootstrap_servers).cycle().nth(turn).cloned().unwrap_or_default()
    }

    async fn describe(&self, tls: Option<&TlsConnector>, server: &str) -> Result<Route, Failure> {
        let topic = MetadataRequestTopic::default().with_name(Some(self.topic.clone()));
        let request =
            MetadataRequest::default().with_topics(Some(vec![topic])).with_allow_auto_topic_creation(false);
        parse_metadata(self.call(tls, server, &request).await?)
    }

    async fn list_end(&self, tls: Option<&TlsConnector>, leader: &str, epoch: i32) -> Result<i64, Failure> {
        let partition = ListOffsetsPartition::default()
            .with_partition_index(PARTITION)
            .with_current_leader_epoch(epoch)
            .with_timestamp(LATEST);
        let topic =
            ListOffsetsTopic::default().with_name(self.topic.clone()).with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default()
            .with_replica_id(CONSUMER)
            .with_isolation_level(READ_COMMITTED)
            .with_topics(vec![topic]);
        parse_offset(self.call(tls, leader, &request).await?)
    }

    async fn call<R: Request>(
        &self,
        tls: Option<&TlsConnector>,
        server: &str,
        request: &R,
    ) -> Result<Decoder, Failure> {
        let idle = self.state.lock().idle.get_mut(server).and_then(Vec::pop);
        let mut channel = match idle {
            Some(channel) => channel,
            None => {
                // A broker that supports this request also supports the other.
                let opening = Box::pin(session::open::<ListOffsetsRequest>(&self.connection, tls, server));
                timeout(CONNECT_TIMEOUT, opening).await.unwrap_or(Err(Failure::Timeout))?
            }
        };
        let response =
            timeout(RESPONSE_TIMEOUT, channel.call(request)).await.unwrap_or(Err(Failure::Timeout));
        let mut state = self.state.lock();
        let idle = state.idle.entry(server.to_owned()).or_default();
        if response.is_err() {
            idle.clear();
        } else if idle.len() < MAX_IDLE_CONNECTIONS {
            idle.push(channel);
        }
        response
    }

    fn attempt(&self) -> Attempt {
        let topic = self.topic.as_str();
        Attempt {
            action: format!("confirm the end of topic {topic}"),
            brokers: self.connection.brokers(),
            topic: topic.to_owned(),
            timeout: self.timeout,
            needs: format!("DESCRIBE on topic {topic}"),
        }
    }
}

/// Reads the response for one topic, which has one partition.
fn parse_metadata(mut response: Decoder) -> Result<Route, Failure> {
    let _throttle_time = response.i32()?;
    let mut brokers = BTreeMap::new();
    for _ in 0..response.length()? {
        let id = response.i32()?;
        let host = response.string()?.unwrap_or_default();
        let port = response.i32()?;
        let _rack = response.string()?;
        brokers.insert(id, format!("{host}:{port}"));
    }
    let _cluster = response.string()?;
    let _controller = response.i32()?;
    let _topics = response.length()?;
    Failure::check(response.i16()?, None)?;
    let _name = response.string()?;
    let _is_internal = response.bool()?;
    let _partitions = response.length()?;
    // It is set if a broker is down, which the fields below show too.
    let _error = response.i16()?;
    let _index = response.i32()?;
    let leader = response.i32()?;
    let epoch = response.i32()?;
    let replicas = (0..response.length()?).map(|_| response.i32()).collect::<Result<_, _>>()?;
    Ok(Route { leader, epoch, replicas, brokers })
}

fn parse_offset(mut response: Decoder) -> Result<i64, Failure> {
    let _throttle_time = response.i32()?;
    let _topics = response.length()?;
    let _name = response.string()?;
    let _partitions = response.length()?;
    let _index = response.i32()?;
    Failure::check(response.i16()?, None)?;
    let _timestamp = response.i64()?;
    response.i64()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(leader: i32, epoch: i32, replicas: i32, live: &[i32]) -> Route {
        let brokers = live.iter().map(|id| (*id, id.to_string())).collect();
        Route { leader, epoch, replicas: (1..=replicas).collect(), brokers }
    }

    #[test]
    fn the_leader_and_its_witnesses_are_a_majority_of_the_replicas() {
        assert_eq!(route(1, 0, 1, &[1, 2]).witnesses(0), Ok(vec![]));
        let of_three = route(2, 0, 3, &[1, 2, 3, 4]);
        assert_eq!([0, 1, 2].map(|turn| of_three.witnesses(turn).unwrap()), [["1"], ["3"], ["1"]]);
        assert_eq!(route(1, 0, 5, &[1, 2, 5]).witnesses(1), Ok(vec!["5", "2"]));
        assert!(route(1, 0, 3, &[1, 4]).witnesses(0).is_err());
    }

    #[test]
    fn a_follower_that_lags_still_confirms_the_leader() {
        let known = route(1, 5, 3, &[]);
        let replaces = |leader, epoch| route(leader, epoch, 3, &[]).replaces(&known);
        assert_eq!(
            [replaces(2, 4), replaces(1, 5), replaces(1, 6), replaces(2, 5)],
            [false, false, true, true]
        );
    }
}
