//! Uses the public paths and shapes of earlier releases. If this file stops compiling, a change broke compatibility:
//! add a re-export to `compat.rs` instead of editing this file.

#![allow(unused_imports, reason = "the imports are the test")]

use decree_kafka::{
    Admin as _, ClientCertificate as _, ConfigEntry as _, Connection as _, Delivery as _, Error as _,
    Everywhere as _, Fetched as _, Guarantee as _, Header as _, Heard as _, MAX_HEADERS as _, MAX_VALUE as _,
    Mechanism as _, Mirror as _, MultiReader as _, NewRecord as _, NewTopic as _, PARTITION as _,
    Producer as _, ProducerSettings as _, Reader as _, ReaderSettings as _, Record as _, Result as _,
    Right as _, Sasl as _, Sent as _, Start as _, Tls as _, Topic as _, Watermarks as _, give_back as _,
    prepare_heap as _, read_one as _, share_heap as _,
};
use decree_sidecar::agent::{Agent as _, Engine as _, Heartbeats as _};
use decree_sidecar::answer::{encode_id as _, respond as _};
use decree_sidecar::api::{CONNECTIONS as _, DrainError as _, ask_to_drain as _, routers as _};
use decree_sidecar::app::end::{Counted as _, Meaning as _, Way as _, meaning as _};
use decree_sidecar::app::http::{HttpApp as _, Settings as _, Target as _};
use decree_sidecar::app::scripted::{Act as _, ScriptedApp as _};
use decree_sidecar::app::{
    App as _, Connected as _, Delivery as _, End as _, Omitted as _, Outcome as _, Unwell as _,
};
use decree_sidecar::barrier::{Barriers as _, Error as _, Handle as _};
use decree_sidecar::config::credentials::{Credentials as _, Error as _, of as _};
use decree_sidecar::config::document::{Documents as _, State as _, Watch as _};
use decree_sidecar::config::{Config as _, Places as _, Pod as _};
use decree_sidecar::descriptors::raise as _;
use decree_sidecar::follow::{Error as _, Ports as _, Publisher as _, Told as _, open as _, run as _};
use decree_sidecar::health::{CONNECTIONS as _, router as _, wait_alive as _};
use decree_sidecar::heartbeat::heard::{Heard as _, PATH as _, router as _};
use decree_sidecar::heartbeat::kafka::Topic as _;
use decree_sidecar::heartbeat::leader::{Leader as _, Leads as _, ToLeader as _};
use decree_sidecar::heartbeat::{Publish as _, heartbeat as _, run as _};
use decree_sidecar::intake::{Intake as _, Taken as _, late as _};
use decree_sidecar::life::boot::id as _;
use decree_sidecar::life::listener::inodes as _;
use decree_sidecar::life::scripted::ScriptedLife as _;
use decree_sidecar::life::system::System as _;
use decree_sidecar::life::verdict::{
    Begun as _, Course as _, Seen as _, Standing as _, Verdict as _, course as _, verdict as _,
};
use decree_sidecar::life::{Error as _, Incarnation as _, Life as _};
use decree_sidecar::log::kafka::{KafkaLog as _, Settings as _};
use decree_sidecar::log::memory::MemoryLog as _;
use decree_sidecar::log::raft::alone::Alone as _;
use decree_sidecar::log::raft::answer::Answers as _;
use decree_sidecar::log::raft::append::{Appends as _, Handle as _};
use decree_sidecar::log::raft::ask::{
    Answer as _, Ask as _, Error as _, Letter as _, Proposed as _, Question as _,
};
use decree_sidecar::log::raft::disk::Disk as _;
use decree_sidecar::log::raft::genesis::Genesis as _;
use decree_sidecar::log::raft::hand_over::{
    to as _, to_any as _, where_the_disk_is_full as _, where_the_disk_stands as _,
};
use decree_sidecar::log::raft::head::{Handle as _, Heads as _, LIMIT as _, here as _, ordered as _};
use decree_sidecar::log::raft::hold::{Hold as _, Pass as _};
use decree_sidecar::log::raft::lead::{Certain as _, Lead as _};
use decree_sidecar::log::raft::leave::{let_go as _, needed as _};
use decree_sidecar::log::raft::local::{Leader as _, Local as _};
use decree_sidecar::log::raft::machine::{Builder as _, Machine as _, Raft as _, Upto as _};
use decree_sidecar::log::raft::measures::Measures as _;
use decree_sidecar::log::raft::membership::{
    CAUGHT_UP as _, Change as _, Error as _, change as _, initialize as _,
};
use decree_sidecar::log::raft::mirrored::{Mirrored as _, State as _};
use decree_sidecar::log::raft::network::{Network as _, Way as _};
use decree_sidecar::log::raft::order::{LIMIT as _, Order as _};
use decree_sidecar::log::raft::peers::{Answers as _, OverPeers as _, router as _};
use decree_sidecar::log::raft::places::{Placed as _, Places as _};
use decree_sidecar::log::raft::reader::{GroupReader as _, first_of as _};
use decree_sidecar::log::raft::recovery::{Note as _, carry_out as _, note as _, noted as _};
use decree_sidecar::log::raft::room::{Allowance as _, Room as _, Space as _};
use decree_sidecar::log::raft::scan::scan as _;
use decree_sidecar::log::raft::sealed::{
    Error as _, Ingested as _, Kind as _, Sealed as _, kind as _, open as _, seal as _, seal_ingested as _,
    seal_published as _, sum as _,
};
use decree_sidecar::log::raft::settings::openraft as _;
use decree_sidecar::log::raft::store::{
    Error as _, RESTORED as _, Seed as _, Store as _, clear_restored as _, renew as _, restore as _,
};
use decree_sidecar::log::raft::topics::Topics as _;
use decree_sidecar::log::raft::types::{
    AppendRequest as _, AppendResponse as _, AppendResult as _, CommittedLeaderId as _, Entry as _,
    Fatal as _, Flushed as _, LogId as _, LogState as _, Member as _, MemberId as _, Members as _,
    Metrics as _, Payload as _, Proposal as _, Snapshot as _, SnapshotMeta as _, SnapshotResponse as _,
    StoredMembership as _, TransferRequest as _, TransferResponse as _, TypeConfig as _, Vote as _,
    VoteRequest as _, VoteResponse as _,
};
use decree_sidecar::log::raft::view::{Seen as _, View as _, view as _};
use decree_sidecar::log::raft::{RaftLog as _, Settings as _};
use decree_sidecar::log::refusals::{Refusals as _, Way as _};
use decree_sidecar::log::suite::{Factory as _, all as _};
use decree_sidecar::log::switch::Switch as _;
use decree_sidecar::log::{
    Batch as _, Error as _, Log as _, Mark as _, NewEntry as _, Reader as _, Stored as _,
};
use decree_sidecar::member::Seat as _;
use decree_sidecar::member::door::router as _;
use decree_sidecar::member::salvage::{Salvage as _, Wish as _};
use decree_sidecar::metrics::timed::Timed as _;
use decree_sidecar::metrics::{Metrics as _, Proposed as _};
use decree_sidecar::mirror::Error as _;
use decree_sidecar::mirror::decisions::{Decisions as _, Writer as _};
use decree_sidecar::mirror::feed::{Feed as _, Proposal as _, Proposals as _};
use decree_sidecar::mirror::ingest::run as _;
use decree_sidecar::mirror::kafka::Topic as _;
use decree_sidecar::mirror::kafka::decisions::{Entries as _, KafkaDecisions as _};
use decree_sidecar::mirror::kafka::feed::KafkaFeed as _;
use decree_sidecar::mirror::kafka::lives::find as _;
use decree_sidecar::mirror::kafka::restored::restore as _;
use decree_sidecar::mirror::memory::{MemoryDecisions as _, MemoryFeed as _};
use decree_sidecar::mirror::publish::run as _;
use decree_sidecar::peers::caller::{Caller as _, routes as _};
use decree_sidecar::peers::client::Peers as _;
use decree_sidecar::peers::identity::{
    Error as _, Identities as _, Identity as _, Material as _, Scope as _,
};
use decree_sidecar::peers::issued::{Error as _, Issuer as _, issue as _};
use decree_sidecar::peers::kept::{Error as _, Kept as _, keep as _, kept as _};
use decree_sidecar::peers::refusal::{Reason as _, Refusal as _, Refusals as _};
use decree_sidecar::peers::server::serve as _;
use decree_sidecar::peers::{BODY_BYTES as _, Error as _, Target as _};
use decree_sidecar::probe::Probe as _;
use decree_sidecar::problem::Problem as _;
use decree_sidecar::propose::{
    Answer as _, DEFAULT_WAIT as _, Error as _, MAX_PAYLOAD as _, MAX_WAIT as _, OUTSTANDING as _,
    Proposer as _, Wait as _, Whereabouts as _,
};
use decree_sidecar::readiness::{Facts as _, troubles as _, unready as _, unserving as _};
use decree_sidecar::replica::{
    Application as _, Config as _, Counts as _, Error as _, Handle as _, Known as _, Progress as _,
    Replica as _, Resolution as _, Tally as _,
};
use decree_sidecar::replicate::{CONNECTIONS as _, router as _};
use decree_sidecar::run::{Error as _, run as _};
use decree_sidecar::serve::{
    Client as _, HEAD_BYTES as _, HEADERS as _, Limits as _, Patience as _, serve as _,
};
use decree_sidecar::shutdown::{
    DRAIN_LIMIT as _, Door as _, GRACE as _, Handle as _, MARGIN as _, Phase as _, Seen as _, Shutdown as _,
    TERM_LIMIT as _,
};
use decree_sidecar::status::{Status as _, status as _};
use decree_wire::PROTOCOL_LEVEL as _;
use decree_wire::ancestor::{
    Ancestor as _, MARGIN as _, WIDE_MARGIN as _, beyond as _, first as _, forked as _, index as _,
    last as _, life as _, position as _,
};
use decree_wire::attributes::header::{
    DUPLICATE as _, DURABILITY as _, ENDED as _, ID as _, IDEMPOTENCY_KEY as _, INCARNATION as _,
    POSITION as _, PROPOSAL as _, READ as _, RESERVED as _, SEED as _, TERM as _, TIME as _, VERSION as _,
};
use decree_wire::attributes::name::{
    HEAD as _, ID as _, METHOD as _, RESERVED as _, SOURCE as _, SPECVERSION as _, TARGET as _, TIME as _,
    TYPE as _, VERSION as _,
};
use decree_wire::attributes::{
    CONTENT_TYPE as _, HTTP_PREFIX as _, RECORD_PREFIX as _, REQUEST_HEADER_PREFIX as _, SPEC_VERSION as _,
    TRACEPARENT as _, TRACESTATE as _, TYPE_COMMAND as _, TYPE_CONTROL_PREFIX as _, TYPE_HTTP as _,
    TYPE_RESERVED as _,
};
use decree_wire::command::{Command as _, Fingerprint as _, Identity as _, Request as _, engine_source as _};
use decree_wire::control::{Barrier as _, Control as _};
use decree_wire::delivery::{
    Place as _, apply_headers as _, format_time as _, parse_time as _, replicate_headers as _,
};
use decree_wire::document::file::{
    CA as _, CLIENT_CERTIFICATE as _, CLIENT_KEY as _, ISSUER as _, PASSWORD as _, USERNAME as _,
    deliver_headers as _,
};
use decree_wire::document::group::{
    Fixed as _, FixedMember as _, Group as _, Guarantee as _, IdentityFiles as _, Ingest as _, Issuer as _,
    Publish as _,
};
use decree_wire::document::skips::{MOST as _, Place as _, Skips as _, Withheld as _};
use decree_wire::document::{
    Class as _, ClientCertificate as _, Document as _, Error as _, FILE as _, Kafka as _, LEVEL as _,
    Mechanism as _, Mode as _, Order as _, Reads as _, Rule as _, Sasl as _, Tls as _,
};
use decree_wire::entry::{Body as _, Entry as _};
use decree_wire::group::{
    Durability as _, Genesis as _, MemberId as _, NoMemberId as _, transactional_id as _,
};
use decree_wire::heartbeat::reason::{
    APPLICATION_OVERDUE as _, INGEST_STALLED as _, KAFKA_REFUSES as _, PUBLISH_STALLED as _,
    VERSION_BEHIND as _, VOLUME_FULL as _, VOLUME_NEARLY_FULL as _,
};
use decree_wire::heartbeat::{
    CallsFor as _, Digest as _, Heartbeat as _, Rebuild as _, State as _, Told as _, Trouble as _,
    Withheld as _,
};
use decree_wire::identity::{Error as _, Operator as _, Peer as _};
use decree_wire::issuance::{AUDIENCE as _, Issued as _, PATH as _, Request as _};
use decree_wire::member::path::{
    FIND as _, HAND_OVER as _, HEARTBEATS as _, HOLD as _, INITIALIZE as _, JOIN as _, LEARNER as _,
    LET_GO as _, MEMBER as _, PLACES as _, PROMOTE as _, RECOVER as _, REMOVE as _, RESTORE as _, SCAN as _,
    SETTINGS as _, SETTLE as _, SURVEY as _,
};
use decree_wire::member::{
    Find as _, Found as _, HandOver as _, Hold as _, Initialize as _, Join as _, Leads as _, Learner as _,
    LogId as _, Member as _, Membership as _, Ordered as _, Other as _, Place as _, Places as _,
    Promote as _, Recover as _, Remove as _, Role as _, Scan as _, Scanned as _, Settle as _, Survey as _,
    Surveyed as _, Timings as _,
};
use decree_wire::path::{is_under as _, may_be_under as _};
use decree_wire::pod::env::{
    APP_PORT as _, APPLY_PATH as _, CLASS as _, GRACE as _, IP as _, LINGER as _, LIVENESS as _,
    NAMESPACE as _, POD as _, RESTART as _, STATE_LIMIT as _, UID as _, VERSION as _,
};
use decree_wire::pod::path::{
    DOCUMENT as _, IDENTITY as _, PROGRAM as _, RUN as _, SOCKET as _, STATE as _, TOKEN as _,
};
use decree_wire::pod::port::{ALL as _, API as _, HEALTH as _, PEERS as _, REPLICATE as _, anywhere as _};
use decree_wire::pod::{ALIVE as _, CONTAINER as _, PRE_STOP as _};
use decree_wire::position::{EngineName as _, Incarnation as _, Position as _, seed as _};
use decree_wire::probe::{
    Check as _, FAILURES as _, HttpGet as _, Liveness as _, PATH as _, Restart as _, Scheme as _, TOLD as _,
    TcpSocket as _, UnknownRestart as _,
};
use decree_wire::proposal::{Error as _, from_http as _, idempotency_key as _};
use decree_wire::record::{
    Headers as _, MAX_HEADERS as _, MAX_ID as _, MAX_OWN_HEADER_BYTES as _, MAX_OWN_HEADERS as _,
    MAX_TARGET as _, MAX_VALUE as _, Record as _, decode as _, encode_command as _, encode_control as _,
    fits as _,
};
use decree_wire::settings::{
    ClassSettings as _, Dedup as _, DigestOf as _, IdempotentRule as _, Settings as _, VERSION_LEVEL as _,
};
use decree_wire::shown::shown as _;

// Paths released in commit b4f0fd5.
use decree_kafka::{NO_TOPIC_ID as _, OAuth as _, ProducerQuotas as _};
use decree_pulsar::{
    Admin as _, Connection as _, Error as _, Index as _, LOG_DIRECTIVE as _, LogMessage as _, LogReader as _,
    LogTopic as _, MessageId as _, Producer as _, Retention as _, Subscription as _, Tail as _, Token as _,
    index_topic as _,
};
use decree_sidecar::agent::readiness::{
    ReadinessInputs as _, serving_blocker as _, troubles as _, unready as _,
};
use decree_sidecar::agent::shutdown::{
    DRAIN_TIMEOUT as _, GRACE as _, Handle as _, KILL_MARGIN as _, Phase as _, ProposalListener as _,
    SIGTERM_TIMEOUT as _, Shutdown as _, StepInputs as _,
};
use decree_sidecar::agent::status::{Status as _, status as _};
use decree_sidecar::app::classify::{Counted as _, DeliveryMode as _, Disposition as _, classify as _};
use decree_sidecar::app::instance::boot_id::id as _;
use decree_sidecar::app::instance::listener::inodes as _;
use decree_sidecar::app::instance::scripted::ScriptedDetector as _;
use decree_sidecar::app::instance::system::KernelDetector as _;
use decree_sidecar::app::instance::verdict::{
    Observation as _, PendingDelivery as _, RecordedState as _, Recovery as _, Verdict as _,
    plan_recovery as _, verdict as _,
};
use decree_sidecar::app::instance::{Error as _, InstanceDetector as _, InstanceId as _};
use decree_sidecar::app::probe::Probe as _;
use decree_sidecar::app::scripted::ScriptedResponse as _;
use decree_sidecar::app::{BatchResponse as _, DeliveryError as _, HealthError as _};
use decree_sidecar::backend::heartbeat::Publish as _;
use decree_sidecar::backend::kafka::heartbeat::TopicPublisher as _;
use decree_sidecar::backend::kafka::{KafkaLog as _, Settings as _};
use decree_sidecar::backend::pulsar::{HeartbeatPublisher as _, PulsarLog as _};
use decree_sidecar::backend::raft::append::{AppendBatcher as _, Handle as _};
use decree_sidecar::backend::raft::codec::{
    DecodedPayload as _, Error as _, Ingested as _, Kind as _, encode_ingested as _, encode_published as _,
    encode_record as _, kind as _, open as _, sum as _,
};
use decree_sidecar::backend::raft::config::openraft as _;
use decree_sidecar::backend::raft::heartbeat::inbox::{HeartbeatStore as _, PATH as _, router as _};
use decree_sidecar::backend::raft::heartbeat::sender::{
    Leader as _, LeaderLookup as _, LeaderPublisher as _,
};
use decree_sidecar::backend::raft::leader::{CommittedEntry as _, Leadership as _};
use decree_sidecar::backend::raft::leadership_transfer::{
    on_disk_full as _, on_disk_stall as _, to as _, to_any as _,
};
use decree_sidecar::backend::raft::member::LocalMember as _;
use decree_sidecar::backend::raft::member::routes::router as _;
use decree_sidecar::backend::raft::membership::holders::SnapshotHolders as _;
use decree_sidecar::backend::raft::membership::leave::{let_go as _, needed as _};
use decree_sidecar::backend::raft::membership::{
    Change as _, Error as _, MAX_PROMOTION_LAG as _, change as _, initialize as _,
};
use decree_sidecar::backend::raft::metrics::MemberMetrics as _;
use decree_sidecar::backend::raft::mirror::Error as _;
use decree_sidecar::backend::raft::mirror::cursors::TopicProgress as _;
use decree_sidecar::backend::raft::mirror::decisions::{Decisions as _, Writer as _};
use decree_sidecar::backend::raft::mirror::ingest::run as _;
use decree_sidecar::backend::raft::mirror::kafka::Topic as _;
use decree_sidecar::backend::raft::mirror::kafka::decisions::{Entries as _, KafkaDecisions as _};
use decree_sidecar::backend::raft::mirror::kafka::epochs::find as _;
use decree_sidecar::backend::raft::mirror::kafka::proposals::KafkaProposalSource as _;
use decree_sidecar::backend::raft::mirror::kafka::restore::restore as _;
use decree_sidecar::backend::raft::mirror::memory::{MemoryDecisions as _, MemoryProposalSource as _};
use decree_sidecar::backend::raft::mirror::proposals::{
    Proposal as _, ProposalReader as _, ProposalSource as _,
};
use decree_sidecar::backend::raft::mirror::publish::run as _;
use decree_sidecar::backend::raft::mirror::status::{MirrorStatus as _, State as _};
use decree_sidecar::backend::raft::node::{Leader as _, RaftNode as _};
use decree_sidecar::backend::raft::peers::caller::{Caller as _, routes as _};
use decree_sidecar::backend::raft::peers::certificate_cache::{
    CachedCertificate as _, Error as _, load as _, store as _,
};
use decree_sidecar::backend::raft::peers::client::PeerClient as _;
use decree_sidecar::backend::raft::peers::identity::{
    Error as _, Identities as _, Identity as _, Material as _, Scope as _,
};
use decree_sidecar::backend::raft::peers::issuance::{Error as _, Issuer as _, issue as _};
use decree_sidecar::backend::raft::peers::rejection::{Reason as _, Refusal as _, Refusals as _};
use decree_sidecar::backend::raft::peers::server::serve as _;
use decree_sidecar::backend::raft::peers::{Error as _, MAX_BODY_BYTES as _, Target as _};
use decree_sidecar::backend::raft::read_index::{
    Handle as _, READ_INDEX_TIMEOUT as _, ReadIndexBatcher as _, leader_head as _, ordered as _,
};
use decree_sidecar::backend::raft::reader::{GroupReader as _, first_visible as _};
use decree_sidecar::backend::raft::recovery::freeze::{Freeze as _, FreezeGuard as _};
use decree_sidecar::backend::raft::recovery::isolation::IsolationTimer as _;
use decree_sidecar::backend::raft::recovery::restore::{RestoreRequest as _, RestoreRequests as _};
use decree_sidecar::backend::raft::recovery::{RecoveryStep as _, note as _, noted as _, run_pending as _};
use decree_sidecar::backend::raft::sequencer::{COMMIT_TIMEOUT as _, Sequencer as _};
use decree_sidecar::backend::raft::settings_scan::scan as _;
use decree_sidecar::backend::raft::storage::disk::Disk as _;
use decree_sidecar::backend::raft::storage::genesis::Genesis as _;
use decree_sidecar::backend::raft::storage::log_store::{
    Error as _, OfflineStore as _, RESTORED as _, Store as _, clear_restored as _, renew as _, restore as _,
};
use decree_sidecar::backend::raft::storage::state_machine::{
    Builder as _, Raft as _, SnapshotBound as _, StateMachine as _,
};
use decree_sidecar::backend::raft::storage::watermark::{DiskMonitor as _, Space as _, VolumeLimit as _};
use decree_sidecar::backend::raft::transport::addresses::{AddressBook as _, ResolvingTransport as _};
use decree_sidecar::backend::raft::transport::handler::RpcHandler as _;
use decree_sidecar::backend::raft::transport::http::{PeerTransport as _, RpcService as _, router as _};
use decree_sidecar::backend::raft::transport::network::{MemberClient as _, Network as _};
use decree_sidecar::backend::raft::transport::rpc::{
    Error as _, ProposeResult as _, RaftTransport as _, RpcEnvelope as _, RpcRequest as _, RpcResponse as _,
};
use decree_sidecar::backend::raft::types::{
    AppendRequest as _, AppendResponse as _, AppendResult as _, CommittedLeaderId as _, Entry as _,
    Fatal as _, Flushed as _, LogId as _, LogState as _, Member as _, MemberId as _, Members as _,
    Metrics as _, Payload as _, Proposal as _, Snapshot as _, SnapshotMeta as _, SnapshotResponse as _,
    StoredMembership as _, TransferRequest as _, TransferResponse as _, TypeConfig as _, Vote as _,
    VoteRequest as _, VoteResponse as _,
};
use decree_sidecar::backend::raft::view::{MemberProgress as _, View as _, view as _};
use decree_sidecar::backend::raft::{RaftLog as _, Settings as _};
use decree_sidecar::config::Locations as _;
use decree_sidecar::config::credentials::{FeatureCredentials as _, load as _};
use decree_sidecar::config::watcher::{ConfigUpdates as _, State as _, Watch as _};
use decree_sidecar::log::conformance::{Factory as _, all as _};
use decree_sidecar::log::failures::{BlockedOperations as _, Operation as _};
use decree_sidecar::log::switch::SwitchableLog as _;
use decree_sidecar::log::{EntryFingerprint as _, StoredEntry as _};
use decree_sidecar::proposal::barrier::{Barriers as _, Error as _, Handle as _};
use decree_sidecar::proposal::{
    CommandState as _, DEFAULT_WAIT as _, Error as _, MAX_PAYLOAD as _, MAX_PENDING as _, MAX_WAIT as _,
    ProposalResponse as _, Proposer as _, Wait as _,
};
use decree_sidecar::replica::{ApplicationHealth as _, KnownCommand as _};
use decree_sidecar::runtime::bootstrap::{
    Dependencies as _, Error as _, LiveConfig as _, Publisher as _, open as _, run as _,
};
use decree_sidecar::runtime::fd_limit::raise as _;
use decree_sidecar::runtime::heartbeat::{heartbeat as _, run as _};
use decree_sidecar::runtime::process::{block_on as _, exit_code as _, prepare as _};
use decree_sidecar::runtime::{Error as _, run as _, run_blocking as _, wait_for_volume as _};
use decree_sidecar::server::admin::{CONNECTIONS as _, router as _, wait_alive as _};
use decree_sidecar::server::api::{CONNECTIONS as _, DrainError as _, ask_to_drain as _, routers as _};
use decree_sidecar::server::body::{BodyBudget as _, BufferedRequest as _, body_timeout as _};
use decree_sidecar::server::listener::{
    Client as _, HEAD_BYTES as _, HEADERS as _, Limits as _, Timeouts as _, serve as _,
};
use decree_sidecar::server::problem::Problem as _;
use decree_sidecar::server::proxy::{CONNECTIONS as _, router as _};
use decree_sidecar::server::response::{encode_id as _, respond as _};
use decree_sidecar::telemetry::metrics::timed::TimedApp as _;
use decree_sidecar::telemetry::metrics::{Metrics as _, ProposalResult as _};
use decree_wire::attributes::TYPE_TOTALS as _;
use decree_wire::comparison::{
    Comparison as _, MAX_REQUESTS as _, MAX_RESPONSES as _, ResponseFingerprint as _, Responses as _,
    StateHash as _,
};
use decree_wire::crdt::{
    Fields as _, Kind as _, MAX_COUNT as _, MAX_MEMBER as _, MAX_NAME as _, ObjectId as _, Shards as _,
    Totals as _, TotalsRecord as _, is_valid_name as _,
};
use decree_wire::document::batch::BatchLimits as _;
use decree_wire::document::features::{
    Breaker as _, ConflictFree as _, Counter as _, Events as _, Features as _, Login as _, Otlp as _,
    OtlpProtocol as _, Quota as _, Ratio as _, Redis as _, Sentinel as _, Telemetry as _, Upstream as _,
};
use decree_wire::document::file::{OAUTH_CA as _, PULSAR_CA as _, PULSAR_TOKEN as _};
use decree_wire::document::proxy::{Authorize as _, DEFAULT_MAX_BODY as _, Proxy as _};
use decree_wire::document::snapshots::{
    AccessKey as _, CompactRule as _, S3 as _, Snapshots as _, Source as _,
};
use decree_wire::document::{
    AUTHORIZE_LEVEL as _, OAuth as _, PULSAR_LEVEL as _, Pulsar as _, StateCheck as _,
};
use decree_wire::heartbeat::Refused as _;
use decree_wire::heartbeat::reason::{
    APPLICATION_USES_TLS as _, ARCHIVE_STALLED as _, EVENTS_STALLED as _, NOT_DETERMINISTIC as _,
    POISONED as _, PRE_FORK_SERVER as _, PULSAR_REFUSES as _, REDIS_UNAVAILABLE as _, RESTORING as _,
    SNAPSHOT_DAMAGED as _, SNAPSHOT_FAILED as _, SNAPSHOT_STORE_UNAVAILABLE as _, STATE_CHANGED as _,
    STATE_CHECK_FAILED as _, TOTALS_STALLED as _, UNREPLICATED_WRITES as _, WITHHELD as _,
};
use decree_wire::member::path::ARCHIVE as _;
use decree_wire::pattern::{literal_head as _, may_match as _, plain_prefix as _};
use decree_wire::pod::env::{APPLY_BATCH as _, DISK_LIMIT as _, VOLUME as _};
use decree_wire::pod::path::VOLUME as _;
use decree_wire::pod::port::REPLICATE_NAME as _;
use decree_wire::pod::{LOG_OUTPUT_BYTES as _, RESTORE_CONTAINER as _, WAIT_VOLUME as _, state_share as _};
use decree_wire::proposal::{adopt_event_identity as _, trace_context as _};
use decree_wire::record::{
    CONTROL_SOURCE as _, event_identity as _, json_event as _, restrict_to_level as _,
};
use decree_wire::settings::{
    BASE_LEVEL as _, Deliver as _, EVENTS_LEVEL as _, EventSettings as _, OutcomeRule as _, RULES_LEVEL as _,
    SNAPSHOT_LEVEL as _, TOTALS_LEVEL as _, TotalsSettings as _,
};
use decree_wire::snapshot::{Archived as _, SnapshotEntry as _, SnapshotReport as _, Step as _};
use decree_wire::treatment::{Treatment as _, is_form as _};

/// Release 0.3.0 had no other required method, and no other field.
struct ReleasedEndpoint;

#[async_trait::async_trait]
impl decree_sidecar::simulation::Endpoint for ReleasedEndpoint {
    async fn post(
        &self,
        _: &str,
        event: decree_sidecar::simulation::SelectedEvent,
    ) -> Result<(u16, Option<std::time::Duration>), String> {
        let decree_sidecar::simulation::SelectedEvent { cause: _, idempotency_key: _, data: _ } = event;
        Ok((200, None))
    }
}

#[test]
fn an_endpoint_of_0_3_has_no_request() {
    assert!(decree_sidecar::simulation::Endpoint::request(&ReleasedEndpoint, "audit").is_none());
}
