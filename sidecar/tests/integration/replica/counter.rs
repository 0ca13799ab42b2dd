//! An in-memory counter application that is unaware of Decree and can crash at any time. Each instance holds
//! only the commands that it received.

use std::collections::BTreeSet;
use std::time::Duration;

use async_trait::async_trait;
use decree_sidecar::app::instance::{self, InstanceDetector, InstanceId};
use decree_sidecar::app::{App, Connected, Delivery, DeliveryError, HealthError, Outcome};
use parking_lot::Mutex;

/// A deterministic pseudorandom number generator.
#[derive(Debug)]
pub(crate) struct Rng(u64);

impl Rng {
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
    rng: Rng,
    /// Percentage of deliveries that get an injected fault.
    fault_percent: u64,
    /// The instance number.
    instance: u32,
    alive: bool,
    connected: Option<u32>,
    /// The positions that this instance received, in order. The length is the counter's value.
    received: Vec<u64>,
}

impl Counter {
    pub(crate) fn new(seed: u64) -> Self {
        let rng = Rng::new(seed);
        Self(Mutex::new(State {
            rng,
            fault_percent: 0,
            instance: 1,
            alive: true,
            connected: None,
            received: vec![],
        }))
    }

    pub(crate) fn set_fault_rate(&self, percent: u64) {
        self.0.lock().fault_percent = percent;
    }

    /// Kills the process, which loses its state.
    pub(crate) fn crash(&self) {
        self.0.lock().crash();
    }

    pub(crate) fn alive(&self) -> bool {
        self.0.lock().alive
    }

    /// Restarts the container.
    pub(crate) fn start(&self) {
        let mut state = self.0.lock();
        state.crash();
        state.instance += 1;
        state.alive = true;
    }

    pub(crate) fn received(&self) -> Vec<u64> {
        self.0.lock().received.clone()
    }
}

impl State {
    fn crash(&mut self) {
        self.alive = false;
        self.connected = None;
        self.received.clear();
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
        let instance = state.instance;
        Ok(if state.connected.replace(instance) == Some(instance) {
            Connected::Kept
        } else {
            Connected::Fresh
        })
    }

    async fn disconnect(&self) {
        self.0.lock().connected = None;
    }

    async fn deliver(&self, delivery: &Delivery<'_>) -> Result<Outcome, DeliveryError> {
        let (instance, fault) = {
            let mut state = self.0.lock();
            let Some(instance) =
                state.connected.filter(|instance| state.alive && *instance == state.instance)
            else {
                return Err(DeliveryError::NotConnected("the instance has exited".into()));
            };
            let roll = state.rng.below(100);
            let fault_percent = state.fault_percent;
            let fault = if roll < fault_percent { state.rng.below(6) } else { 9 };
            (instance, fault)
        };
        match fault {
            0 => {
                self.0.lock().connected = None;
                return Err(DeliveryError::NotConnected("closed while idle".into()));
            }
            1 => {
                self.crash();
                return Err(DeliveryError::Lost("crashed before counting".into()));
            }
            2 => return Err(self.0.lock().lost("disconnected before counting")),
            _ => {}
        }
        // The sidecar or the counter may be killed here.
        tokio::time::sleep(Duration::from_micros(300)).await;
        let count = {
            let mut state = self.0.lock();
            if !state.alive || state.instance != instance {
                return Err(state.lost("killed"));
            }
            if fault == 3 {
                let body = "not now".into();
                return Ok(Outcome { status: 503, headers: vec![], body, omitted: None });
            }
            state.received.push(delivery.place.position.0);
            state.received.len()
        };
        tokio::time::sleep(Duration::from_micros(300)).await;
        let mut state = self.0.lock();
        match fault {
            4 => {
                state.crash();
                return Err(DeliveryError::Lost("crashed after counting".into()));
            }
            5 => return Err(state.lost("disconnected after counting")),
            _ if !state.alive || state.instance != instance => return Err(state.lost("killed")),
            _ => {}
        }
        Ok(Outcome { status: 200, headers: vec![], body: count.to_string().into(), omitted: None })
    }

    async fn healthy(&self) -> Result<(), HealthError> {
        // While the application is unhealthy, a 503 does not count as an attempt.
        Err(HealthError::Unhealthy { detail: "always unhealthy".into() })
    }

    fn overdue_after(&self) -> Duration {
        Duration::from_secs(30)
    }
}

impl InstanceDetector for Counter {
    fn current(&self) -> Result<Option<InstanceId>, instance::Error> {
        let state = self.0.lock();
        let listeners = BTreeSet::from([state.instance]);
        Ok(state.alive.then(|| InstanceId { boot: "boot".into(), listeners }))
    }

    fn boot(&self) -> Result<String, instance::Error> {
        Ok("boot".into())
    }
}
