//! The subscriptions' HTTP endpoints. They fail at random, and check the order of the events.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_sidecar::simulation::{self, Endpoint, SelectedEvent};

use crate::feed::is_refused;
use crate::process::Process;

/// The probability that an outage begins with a request.
const OUTAGE_RATE: f64 = 0.015;
/// The probability that an event is accepted, but the response is lost.
const LOSS_RATE: f64 = 0.04;

/// One sidecar's connection to the endpoints.
pub(crate) struct Connection {
    pub(crate) process: Arc<Process>,
    pub(crate) pod: String,
}

impl Connection {
    fn handle(&self, name: &str, event: &SelectedEvent) -> Result<(u16, Option<Duration>), String> {
        let (world, now) = (&mut *self.process.world.lock(), simulation::now());
        let (goes_down, is_lost) = (world.injects(OUTAGE_RATE), world.injects(LOSS_RATE));
        let feed = world.feeds.get_mut(name).ok_or("the subscription is unknown")?;
        if goes_down {
            feed.outage_end = now + Duration::from_secs(world.rng.u64(1..40));
        }
        let (is_down, checked) = (world.has_faults && now < feed.outage_end, feed.is_duplicate(event));
        feed.received += usize::from(!is_down && checked == Ok(false));
        if feed.sender.replace(self.pod.clone()).is_some_and(|last| last != self.pod) {
            world.count("changes of a subscription's sender");
        }
        tracing::info!(name, cause = %event.cause, is_down, is_lost, duplicate = ?checked, "the endpoint gets an event");
        match checked {
            Err(why) => world.fail(&format!("{} posted {event:?} for subscription {name} {why}", self.pod)),
            Ok(_) if is_down => world.count("posts during an outage"),
            Ok(true) => world.count("events posted again"),
            Ok(false) if is_refused(event) => world.count("events refused"),
            Ok(false) => world.count("events posted"),
        }
        if is_lost {
            Err("the connection was reset".into())
        } else if is_down {
            Ok([(401, None), (503, None), (429, Some(Duration::from_secs(3)))][world.rng.usize(..3)])
        } else {
            Ok((if is_refused(event) { 422 } else { 200 }, None))
        }
    }
}

#[async_trait]
impl Endpoint for Connection {
    async fn post(
        &self,
        subscription: &str,
        event: SelectedEvent,
    ) -> Result<(u16, Option<Duration>), String> {
        self.process.perform("crashes at a post", || self.handle(subscription, &event)).await
    }
}
