//! The optional features, one in each module.
//!
//! A feature owns its state. It follows the replica as an [`Observer`](crate::replica::Observer), queries it through a
//! [`Handle`](crate::replica::Handle), and can hold it back only through one of the [`ports`](crate::replica::ports).

pub(crate) mod calls;
pub(crate) mod counters;
pub(crate) mod events;
pub(crate) mod handover;
pub(crate) mod schedules;
pub(crate) mod subscriptions;
