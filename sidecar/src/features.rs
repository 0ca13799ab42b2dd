//! The optional features, one in each module.
//!
//! A feature owns its state. It follows the replica as an [`Observer`](crate::replica::ports::observer::Observer), queries it through a
//! [`Handle`](crate::replica::Handle), and can hold it back only through one of the [`ports`](crate::replica::ports).

use std::sync::Arc;

use crate::replica::Wiring;
use crate::replica::ports::backpressure::Queues;

pub(crate) mod backtest;
pub(crate) mod calls;
pub(crate) mod counters;
pub(crate) mod events;
pub(crate) mod handover;
pub(crate) mod schedules;
pub(crate) mod subscriptions;

use events::Events;
use subscriptions::Subscriptions;

/// The wiring of a replica whose outcomes become events.
pub(crate) fn event_wiring(events: &Events, subscriptions: &Subscriptions) -> Wiring {
    Wiring {
        observers: vec![Box::new(subscriptions.clone()), Box::new(events.clone())],
        queues: Queues(Arc::new([Box::new(events.clone()), Box::new(subscriptions.clone())])),
        ..Wiring::default()
    }
}
