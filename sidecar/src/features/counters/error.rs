//! Why an operation on a counter or a set was refused. A refused update has no effect.

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    #[error("counters and sets are not enabled; set spec.conflictFree in the engine")]
    Disabled,
    #[error("too many operations are pending at this agent; try again in a moment")]
    Busy,
    #[error("{0}")]
    Limit(String),
    #[error("cannot store the update on the sidecar's disk: {0}")]
    Disk(String),
    /// Unlike the others, this leaves an update in doubt.
    #[error("the operation did not finish in time; an update may or may not have been stored")]
    Timeout,
}
