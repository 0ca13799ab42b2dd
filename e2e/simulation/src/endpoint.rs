//! The subscriptions' HTTP endpoints. They fail at random, and check the order of the events.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_sidecar::simulation::{self, Endpoint, SelectedEvent};
use decree_wire::subscription::Request;

use crate::feed::{Outage, conflicts_if_repeated, is_invalid};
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
        let world = &mut *self.process.world.lock();
        let now = simulation::now();
        let goes_down = world.injects(OUTAGE_RATE);
        let is_lost = world.injects(LOSS_RATE);
        let feed = world.feeds.get_mut(name).ok_or("the subscription is unknown")?;
        if goes_down {
            let outages =
                [Outage::Unavailable, Outage::Unavailable, Outage::WrongSecret, Outage::Locked, Outage::Gone];
            feed.outage = outages[world.rng.usize(..outages.len())];
            feed.outage_end = now + Duration::from_secs(world.rng.u64(1..40));
        }
        let outage = (world.has_faults && now < feed.outage_end).then_some(feed.outage);
        let checked = feed.check_post(event);
        let is_repeat = feed.accepted.contains(&event.cause);
        let (response, what) = match outage {
            Some(Outage::Unavailable) => {
                let responses = [(401, None), (503, None), (429, Some(Duration::from_secs(3)))];
                (responses[world.rng.usize(..responses.len())], "posts during an outage")
            }
            Some(Outage::WrongSecret) => ((400, None), "posts with a wrong secret"),
            Some(Outage::Locked) => ((409, None), "posts to an endpoint that is locked"),
            Some(Outage::Gone) => ((410, None), "posts to an endpoint that is gone"),
            None if is_invalid(event) => ((422, None), "events refused"),
            None if is_repeat && conflicts_if_repeated(event) => {
                feed.first_conflict.get_or_insert(event.cause);
                ((409, None), "conflicts for a repeat")
            }
            None if is_repeat => ((200, None), "events posted again"),
            None if feed.is_refused(event.cause) => ((200, None), "events accepted after a refusal"),
            None => ((200, None), "events posted"),
        };
        feed.observe_response(event.cause, response.0);
        if feed.sender.replace(self.pod.clone()).is_some_and(|last| last != self.pod) {
            world.count("changes of a subscription's sender");
        }
        tracing::info!(name, cause = %event.cause, status = response.0, is_lost, "the endpoint gets an event");
        world.count(what);
        if let Err(why) = checked {
            world.fail(&format!("{} posted {event:?} for subscription {name} {why}", self.pod));
        }
        if is_lost { Err("the connection was reset".into()) } else { Ok(response) }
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

    fn request(&self, subscription: &str) -> Option<Request> {
        self.process.world.lock().feeds.get(subscription)?.request.clone()
    }
}
