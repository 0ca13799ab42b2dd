//! Constructors for the Events that the reconcilers publish.

use kube::Resource;

use crate::kubernetes::events::PendingEvent;

/// The type of an Event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EventType {
    Normal,
    Warning,
}

impl EventType {
    /// An Event of this type about `object`.
    pub(super) fn about(
        self,
        object: &impl Resource<DynamicType = ()>,
        reason: &str,
        message: impl Into<String>,
    ) -> PendingEvent {
        let about = object.object_ref(&());
        let warning = self == Self::Warning;
        PendingEvent { about, warning, reason: reason.into(), message: message.into() }
    }
}
