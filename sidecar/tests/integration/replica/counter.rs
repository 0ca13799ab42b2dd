//! An in-memory counter application that is unaware of Decree and can crash at any time. Each instance holds
//! only the commands that it received.

use std::collections::BTreeSet;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use decree_sidecar::app::instance::{self, InstanceDetector, InstanceId};
use decree_sidecar::app::{App, Connected, Delivery, DeliveryError, HealthError, Outcome};
use parking_lot::Mutex;

/// A deterministic pseudorandom number generator.
#[derive(Debug)]
pub(crate) struct Dice(u64);

impl Dice {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }
}

/// The counter application, which is also its own instance detector.
#[derive(Debug)]
pub(crate) struct Counter(Mutex<State>);

#[derive(Debug)]
struct State {
    dice: Dice,
    /// Percentage of deliveries that get an injected fault.
    trouble: u64,
    /// The instance number.
    life: u32,
    alive: bool,
    connected: Option<u32>,
    /// The positions that this instance received, in order. The length is the counter's value.
    given: Vec<u64>,
}

impl Counter {
    pub(crate) fn new(seed: u64) -> Self {
        let dice = Dice::new(seed);
        Self(Mutex::new(State { dice, trouble: 0, life: 1, alive: true, connected: None, given: vec![] }))
    }

    pub(crate) fn trouble(&self, percent: u64) {
        self.0.lock().trouble = percent;
    }

    /// Kills the process, which loses its state.
    pub(crate) fn die(&self) {
        self.0.lock().die();
    }

    pub(crate) fn alive(&self) -> bool {
        self.0.lock().alive
    }

    /// Restarts the container.
    pub(crate) fn start(&self) {
        let mut state = self.0.lock();
        state.die();
        state.life += 1;
        state.alive = true;
    }

    pub(crate) fn given(&self) -> Vec<u64> {
        self.0.lock().given.clone()
    }
}

impl State {
    fn die(&mut self) {
        (self.alive, self.connected) = (false, None);
        self.given.clear();
    }

    fn lost(&mut self, why: &str) -> DeliveryError {
        self.connected = None;
        DeliveryError::Lost(why.into())
    }
}

#[async_trait]
impl App for Counter {
    async fn connect(&self) -> Result<Connected, HealthError> {
        let mut state = self.0.lock();
        if !state.alive {
            return Err(HealthError::Unreachable { port: 80, detail: "refused".into() });
        }
        let life = state.life;
        Ok(if state.connected.replace(life) == Some(life) { Connected::Kept } else { Connected::Fresh })
    }

    async fn disconnect(&self) {
        self.0.lock().connected = None;
    }

    async fn deliver(&self, delivery: &Delivery<'_>) -> Result<Outcome, DeliveryError> {
        let (life, fate) = {
            let mut state = self.0.lock();
            let Some(life) = state.connected.filter(|life| state.alive && *life == state.life) else {
                return Err(DeliveryError::NotConnected("it ended".into()));
            };
            let (bound, trouble) = (state.dice.below(100), state.trouble);
            let fate = if bound < trouble { state.dice.below(6) } else { 9 };
            (life, fate)
        };
        match fate {
            0 => {
                self.0.lock().connected = None;
                return Err(DeliveryError::NotConnected("closed at rest".into()));
            }
            1 => {
                self.die();
                return Err(DeliveryError::Lost("it died of it".into()));
            }
            2 => return Err(self.0.lock().lost("it hung up before it counted")),
            _ => {}
        }
        // The sidecar or the counter may be killed here.
        tokio::time::sleep(Duration::from_micros(300)).await;
        let count = {
            let mut state = self.0.lock();
            if !state.alive || state.life != life {
                return Err(state.lost("it was killed"));
            }
            if fate == 3 {
                let body = Bytes::from_static(b"not now");
                return Ok(Outcome { status: 503, headers: vec![], body, omitted: None });
            }
            state.given.push(delivery.place.position.0);
            state.given.len()
        };
        tokio::time::sleep(Duration::from_micros(300)).await;
        let mut state = self.0.lock();
        match fate {
            4 => {
                state.die();
                return Err(DeliveryError::Lost("it died behind it".into()));
            }
            5 => return Err(state.lost("it hung up after it counted")),
            _ if !state.alive || state.life != life => return Err(state.lost("it was killed")),
            _ => {}
        }
        Ok(Outcome { status: 200, headers: vec![], body: Bytes::from(count.to_string()), omitted: None })
    }

    async fn healthy(&self) -> Result<(), HealthError> {
        // While the application is unhealthy, a 503 does not count as an attempt.
        Err(HealthError::Unhealthy { detail: "nobody knows".into() })
    }

    fn overdue_after(&self) -> Duration {
        Duration::from_secs(30)
    }
}

impl InstanceDetector for Counter {
    fn current(&self) -> Result<Option<InstanceId>, instance::Error> {
        let state = self.0.lock();
        let listeners = BTreeSet::from([state.life]);
        Ok(state.alive.then(|| InstanceId { boot: "boot".into(), listeners }))
    }

    fn boot(&self) -> Result<String, instance::Error> {
        Ok("boot".into())
    }
}
