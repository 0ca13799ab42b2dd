//! The table of what each protocol level changes in a log.
//!
//! A replica interprets an entry by the level of the settings before it, so an old log replays as it first did. Code
//! asks for a [`LogCapability`], and compares no levels itself.
//!
//! A behavior that a field of the [settings](crate::settings) turns on needs no row here, unless replicas disregard
//! that field below some level.

/// A behavior that one protocol level introduces, and every later one keeps. It changes what an entry means, or what a
/// replica may append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogCapability {
    /// Totals records count. Without this, they are void.
    Totals,
    /// The log can hold snapshot entries and seals, and can be trimmed.
    SnapshotEntries,
    /// Schedules fire, and their triggers count.
    Schedules,
    /// The fields of removed set members are [reclaimed](crate::crdt::Fields::reclaim).
    SetReclamation,
    /// An import's records count.
    Imports,
    /// Settings can make the log read-only.
    ReadOnly,
    /// Emitted events omit their [invalid attributes](crate::validity).
    ValidEventAttributes,
    /// The first settings say whether the log was started for an import.
    ImportMark,
    /// An import matches the engine's classes with those at the export's end, instead of its start.
    ImportsFinalClasses,
    /// A recorded call follows redirects, and its identity ignores a multipart boundary.
    NormalizedCalls,
    /// Settings can name generator 2.
    Generator2,
    /// Subscriptions' records count.
    Subscriptions,
    /// Subscriptions list their refused events and take [requests](crate::subscription::Action). The events for one
    /// class keep their order across subscriptions, and have headers of a bounded size.
    EventControls,
    /// Settings can name generator 4.
    Generator4,
    /// A new revision [stores the snapshot](crate::rollout::Rollout::stores_origin) from which all its agents start.
    StoredOrigins,
    /// Settings can select the [keys](crate::key) that work in every script.
    KeysInAnyScript,
    /// A [resync](crate::resync) counts only once another agent has loaded its snapshot.
    ConfirmedResyncs,
    /// An agent halts if its replay accepts a command that its own revision refused.
    RefusalChecks,
    /// Settings can name generator 5.
    Generator5,
    /// Agents report state hashes late, and agree on the intervals of snapshots and checks.
    Pacing,
    /// The hash of a volume leaves out Chroma, LanceDB and the indexes of FTS5.
    UnhashedIndexes,
    /// The queue is on by default, so a waiting write whose client leaves is never appended.
    DefaultQueue,
    /// Settings can name generator 6.
    Generator6,
    /// The notes of several recorded calls share an entry, and recorded responses have higher limits.
    BatchedCallNotes,
    /// A digest covers an event stream [without its comments](crate::event_stream::without_comments).
    UnhashedComments,
    /// Settings can name generator 7.
    Generator7,
    /// A client's request names its [caller](crate::attributes::header::CALLER), who alone gets its outcome. It reaches the
    /// application from the clients' loopback address.
    Callers,
    /// Settings can have a [seed](crate::settings::Settings::startup_seed) for the values of start-up.
    StartupSeed,
    /// Settings can name generator 8, and the addresses that its commands reach directly.
    Generator8,
    /// The entries of recorded calls do not count toward the deduplication window.
    UncountedCalls,
    /// A handover can name the agent that provides its state, which has stored most of that beforehand.
    PreparedHandovers,
    /// The sidecar can run as a dedicated voter, and members store the skips beside the log.
    DedicatedVoters,
    /// Agents note the responses on which they agree. A replay halts at another response, or at a call without a record.
    StrictReplays,
    /// Settings and the notes of handovers can record a class's [code](crate::code).
    CodeHashes,
    /// A read includes every acknowledged write by default, and agents tell it in notes which commands it need not wait for.
    AcknowledgedReads,
    /// A note can cancel a command, which cuts its calls to models and refuses its later calls.
    Cancellations,
    /// A note can begin an erasure, which expires the stored responses before it.
    Erasures,
}

impl LogCapability {
    /// The protocol level that introduces it.
    pub const fn first_level(self) -> u32 {
        match self {
            Self::Totals => 3,
            Self::SnapshotEntries => 4,
            Self::Schedules | Self::SetReclamation => 9,
            Self::Imports | Self::ReadOnly | Self::ValidEventAttributes => 10,
            Self::ImportMark | Self::ImportsFinalClasses | Self::NormalizedCalls | Self::Generator2 => 11,
            Self::Subscriptions => 14,
            Self::EventControls => 16,
            Self::Generator4 => 17,
            Self::StoredOrigins => 18,
            Self::KeysInAnyScript => 19,
            Self::ConfirmedResyncs | Self::RefusalChecks | Self::Generator5 => 20,
            Self::Pacing | Self::UnhashedIndexes | Self::DefaultQueue | Self::Generator6 => 21,
            Self::BatchedCallNotes | Self::UnhashedComments | Self::Generator7 => 22,
            Self::Callers
            | Self::StartupSeed
            | Self::Generator8
            | Self::UncountedCalls
            | Self::PreparedHandovers
            | Self::StrictReplays
            | Self::CodeHashes
            | Self::AcknowledgedReads
            | Self::Cancellations
            | Self::Erasures
            | Self::DedicatedVoters => 23,
        }
    }

    /// Whether a log at `level` has it. See also [`Settings::has`](crate::settings::Settings::has).
    pub const fn is_in(self, level: u32) -> bool {
        level >= self.first_level()
    }
}
