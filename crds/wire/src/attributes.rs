//! Names of CloudEvents attributes and Decree headers in Kafka records and HTTP messages.
//!
//! Decree uses the binary mode of the CloudEvents 1.0 Kafka and HTTP bindings: attribute `id` is the record
//! header
//! `ce_id` and the HTTP header `ce-id`.

/// Prefix of CloudEvents attributes in record headers.
pub const RECORD_PREFIX: &str = "ce_";
/// Prefix of CloudEvents attributes in HTTP headers.
pub const HTTP_PREFIX: &str = "ce-";
/// Prefix of a replicated request's HTTP headers in record headers.
pub const REQUEST_HEADER_PREFIX: &str = "http_";

/// The CloudEvents version that Decree writes.
pub const SPEC_VERSION: &str = "1.0";

/// CloudEvents attribute names, including Decree's extensions.
pub mod name {
    /// The CloudEvents version.
    pub const SPECVERSION: &str = "specversion";
    /// The command's id.
    pub const ID: &str = "id";
    /// The proposer.
    pub const SOURCE: &str = "source";
    /// The application-defined command type.
    pub const TYPE: &str = "type";
    /// The client's timestamp. Informational only.
    pub const TIME: &str = "time";
    /// The command's version (extension).
    pub const VERSION: &str = "decreeversion";
    /// The log head known to the sidecar when it accepted the command (extension).
    pub const HEAD: &str = "decreehead";
    /// A replicated request's method (extension).
    pub const METHOD: &str = "decreemethod";
    /// A replicated request's path and query (extension).
    pub const TARGET: &str = "decreetarget";
    /// A command's entropy (extension). Replicas add it when they decide to deliver. It is never in the log.
    pub const ENTROPY: &str = "decreeentropy";
    /// An enriched command's fingerprint as the client sent it, in hexadecimal (extension). It lacks the
    /// [reserved](RESERVED) prefix, because an older sidecar would void the command.
    pub const ENRICHED: &str = "enrichedbydecree";
    /// In a command from a subscription: the number of subscriptions since a client's command (extension).
    pub const HOPS: &str = "decreehops";
    /// The class whose sidecar proposed the command (extension). A record has it as [`super::header::PROPOSER`], and
    /// replicas remove it before delivery.
    pub const PROPOSER: &str = "decreeproposer";
    /// Prefix reserved for Decree's extensions.
    pub const RESERVED: &str = "decree";
}

/// The media type of the payload, in records and in HTTP.
pub const CONTENT_TYPE: &str = "content-type";
/// W3C trace context.
pub const TRACEPARENT: &str = "traceparent";
/// W3C trace context.
pub const TRACESTATE: &str = "tracestate";

/// Prefix reserved for Decree's `ce_type` values.
pub const TYPE_RESERVED: &str = "dev.decree.";
/// The `ce_type` of a replicated HTTP request.
pub const TYPE_HTTP: &str = "dev.decree.http";
/// The default `ce_type` of a command.
pub const TYPE_COMMAND: &str = "dev.decree.command";
/// The `ce_type` of the merged counters and sets. See [`crate::crdt::TotalsRecord`].
pub const TYPE_TOTALS: &str = "dev.decree.totals";
/// The `ce_type` of a schedule's trigger, and of the command that replaces it. See [`crate::schedule`].
pub const TYPE_SCHEDULE: &str = "dev.decree.schedule";
/// The `ce_type` of a record with a [subscription's](crate::subscription) events or progress.
pub const TYPE_SUBSCRIPTION: &str = "dev.decree.subscription";
/// The `ce_type` of the event for a command's outcome.
pub const TYPE_OUTCOME: &str = "dev.decree.outcome";
/// Type of a record that holds one frame of an imported export.
pub const TYPE_IMPORT: &str = "dev.decree.import";
/// Prefix of a control entry's `ce_type`, followed by its kind.
pub const TYPE_CONTROL_PREFIX: &str = "dev.decree.control.";

/// Decree's headers in HTTP messages and on the decisions topic.
pub mod header {
    /// An entry's position.
    pub const POSITION: &str = "decree-position";
    /// On the decisions topic: the epoch in which the position was assigned.
    pub const INCARNATION: &str = "decree-incarnation";
    /// On the decisions topic: the Raft term of the entry.
    pub const TERM: &str = "decree-term";
    /// On the decisions topic: the ingested record that produced the entry, as `TOPIC_ID/OFFSET`.
    pub const PROPOSAL: &str = "decree-proposal";
    /// On the decisions topic: `Published` on the settings entries of a group with that durability.
    pub const DURABILITY: &str = "decree-durability";
    /// On the decisions topic: marks a record that is not an entry but ends the named epoch.
    pub const ENDED: &str = "decree-ended";
    /// In a record: the class whose sidecar proposed the command. Older sidecars ignore it, unlike an attribute.
    pub const PROPOSER: &str = "decree-proposer";
    /// Among the stored headers of a client's request, and in its outcome: a hash that identifies the client. Neither
    /// clients nor applications receive it.
    pub const CALLER: &str = "decree-caller";
    /// A command's ID, in responses.
    pub const ID: &str = "decree-id";
    /// `true` in the response to a duplicate command.
    pub const DUPLICATE: &str = "decree-duplicate";
    /// In a streamed response that reached a time limit: the number of events that were read.
    pub const STREAM_STOPPED: &str = "decree-stream-stopped";
    /// `true` in a response that the application aborted after its headers.
    pub const ABORTED: &str = "decree-aborted";
    /// `true` in the response to a call of a command that was canceled.
    pub const CANCELED: &str = "decree-canceled";
    /// In a 4xx response that denies a request: the request headers with credentials that the application did not receive.
    pub const DROPPED_HEADERS: &str = "decree-dropped-headers";

    /// Headers that concern one connection, or the framing or encoding of one message. No delivery repeats them.
    pub const NOT_DELIVERED: [&str; 13] = [
        "accept-encoding",
        "connection",
        "content-length",
        "expect",
        "http2-settings",
        "keep-alive",
        "proxy-authenticate",
        "proxy-authorization",
        "proxy-connection",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
    ];

    /// Log time: the backend's clock, as RFC 3339 with milliseconds.
    pub const TIME: &str = "decree-time";
    /// A random seed of 16 hexadecimal digits, identical in every agent.
    pub const SEED: &str = "decree-seed";
    /// Between the sidecar and the hook in the application. See [`crate::hook`].
    pub const HOOK: &str = "decree-hook";
    /// In a call to an upstream: the position of the command that makes it, or `none`.
    pub const COMMAND: &str = "decree-command";
    /// The command's version.
    pub const VERSION: &str = "decree-version";
    /// In a scheduled command: the schedule's name.
    pub const SCHEDULE: &str = "decree-schedule";
    /// In a scheduled command: the due time, as RFC 3339 with milliseconds.
    pub const DUE_TIME: &str = "decree-due-time";
    /// Read consistency for a proxied request: `barrier` or `local`.
    pub const READ: &str = "decree-read";
    /// In a response: an opaque token for the command. In a request: a command that the agent must apply first.
    pub const LAST_WRITE: &str = "decree-last-write";
    /// Prefix reserved for Decree's headers.
    pub const RESERVED: &str = "decree-";
    /// Equivalent to `ce-id`, for clients that do not use CloudEvents.
    pub const IDEMPOTENCY_KEY: &str = "idempotency-key";

    /// Returns whether an application might take the lowercase `header` for one of Decree's. CGI, WSGI and PHP
    /// servers do not tell `decree_time` or `decree.time` from `decree-time`.
    pub fn is_reserved(header: &str) -> bool {
        reserved_suffix(header).is_some()
    }

    /// Returns whether a stored request's lowercase `header` is withheld from the application, which might take it for
    /// one that the sidecar adds to a delivery.
    pub(crate) fn is_withheld(header: &str) -> bool {
        reserved_suffix(header).is_some_and(|suffix| {
            [POSITION, TIME, SEED, HOOK, VERSION, CALLER]
                .iter()
                .any(|reserved| reserved.strip_prefix(RESERVED) == Some(suffix))
        })
    }

    fn reserved_suffix(header: &str) -> Option<&str> {
        header.strip_prefix(super::name::RESERVED)?.strip_prefix(|c: char| !c.is_ascii_alphanumeric())
    }
}
