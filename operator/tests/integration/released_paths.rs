//! Imports every public path released in 0.1.0. If this file stops compiling, a change broke compatibility:
//! add a re-export to `compat.rs` instead of editing this file.

#![allow(unused_imports, reason = "the imports are the test")]

use decree_crds::engine::agents::{
    Agent as _, App as _, Apply as _, DeliverHeaders as _, Digest as _, Health as _, OnPoison as _,
    Reads as _, Replicate as _, Rule as _, Service as _,
};
use decree_crds::engine::consensus_group::ConsensusGroupRef as _;
use decree_crds::engine::failure_detection::{FailureDetection as _, Restart as _};
use decree_crds::engine::kafka::{
    Admin as _, DeletionPolicy as _, Kafka as _, Mechanism as _, Sasl as _, SecretKey as _, SecretName as _,
    Tls as _, Topic as _,
};
use decree_crds::engine::sidecar::{Sidecar as _, Volume as _};
use decree_crds::engine::status::{
    AgentsStatus as _, AttemptsStatus as _, DecisionEngineStatus as _, Digests as _, LogStatus as _,
    PlaceStatus as _, SettingsStatus as _, SlowestAgent as _, TopicStatus as _,
};
use decree_crds::engine::{DecisionEngine as _, DecisionEngineSpec as _};
use decree_crds::group::status::{
    AncestorStatus as _, ConsensusGroupStatus as _, DurabilityStatus as _, EngineStatus as _,
    GenesisStatus as _, LostStatus as _, MemberStatus as _, Role as _,
};
use decree_crds::group::{
    ConsensusGroup as _, ConsensusGroupSpec as _, Durability as _, Guarantee as _, Ingest as _, Publish as _,
};
use decree_crds::labels::{
    ACCEPT_NEW_LOG as _, BARE as _, CA_FIELD_MANAGER as _, CERTIFIED as _, CLASS as _, CONSUMER_GROUPS as _,
    DEFAULT_CONTAINER as _, ENGINE as _, FIELD_MANAGER as _, FINALIZER as _, GENESIS_FIELD_MANAGER as _,
    MANAGED_BY as _, MEMBER_GATE as _, MESH_EXCLUDES as _, MESH_INBOUND as _, MIRROR as _, OS as _,
    PAUSED as _, POD_DELETION_COST as _, PREFIX as _, RECOVER as _, ROTATE_CA as _, SAFE_TO_EVICT as _,
    SKIP as _, STATUS as _, TOLD as _, VERSION as _, class_object as _, consumer_group as _,
    decisions_topic as _, default_topic as _, document_secret as _, engine_object as _,
    heartbeats_topic as _, proposals_topic as _,
};
use decree_operator::care::backoff::Backoff as _;
use decree_operator::care::bare::{bare as _, replaceable as _, would_be_injected as _};
use decree_operator::care::bypass::{bypassed as _, selects as _};
use decree_operator::care::evict::{
    Cause as _, Decision as _, Eviction as _, Outstanding as _, called as _, decide as _, present as _,
    stranded as _,
};
use decree_operator::care::groups::{orphaned as _, prefix as _};
use decree_operator::care::guard::{
    Guards as _, budget_of_group as _, complete as _, engine_of as _, guards as _,
};
use decree_operator::care::memory::{Awaited as _, Memory as _};
use decree_operator::care::mirrors::stalled as _;
use decree_operator::care::outdated::{BUILD as _, level as _, pods as _, sidecars as _};
use decree_operator::care::pods::{
    class as _, has_ended as _, is_ending as _, is_injected as _, is_ready as _, is_unscheduled as _,
    named as _, owner as _, selector as _, selects as _, sidecar as _,
};
use decree_operator::care::poison::{Attempts as _, Doubt as _, remedy as _};
use decree_operator::care::spared::{Spared as _, undrainable as _};
use decree_operator::care::volumes::filling as _;
use decree_operator::certs::authority::{
    Authority as _, Error as _, Material as _, SKEW as _, announce as _, found as _, issuer as _,
    lasting as _, made as _, renew as _, retire as _, swap as _,
};
use decree_operator::certs::bundle::{ensure as _, trusts as _};
use decree_operator::certs::custody::{Custody as _, Error as _, LIMIT as _};
use decree_operator::certs::plan::{Circumstances as _, Plan as _, announced as _, plan as _};
use decree_operator::certs::profile::{Name as _, PEER_LIFE as _, Profile as _};
use decree_operator::certs::secret::{asks as _, filled as _, read as _};
use decree_operator::certs::tls::{Error as _, server as _};
use decree_operator::certs::{Config as _, Error as _, Keeper as _};
use decree_operator::cluster::{in_turns as _, uid as _};
use decree_operator::crds::yaml as _;
use decree_operator::credentials::{
    CLIENT as _, Credentials as _, Data as _, Secrets as _, accesses as _, names as _, native as _, of as _,
};
use decree_operator::crowd::{Crowd as _, Member as _, bound as _};
use decree_operator::detector::digests::{Agreement as _, History as _, compare as _};
use decree_operator::detector::heartbeats::{Followed as _, Heartbeats as _, Source as _};
use decree_operator::detector::leaders::{EVERY as _, run as _};
use decree_operator::detector::suspect::{
    AgentView as _, Detector as _, Expected as _, Liveness as _, Summary as _, View as _,
};
use decree_operator::engine::apply::{Applied as _, Error as _, apply as _, status as _};
use decree_operator::engine::aside::{
    Step as _, fail as _, hold as _, is_paused as _, leave as _, look as _, pause as _, step as _,
};
use decree_operator::engine::context::{Context as _, Stores as _};
use decree_operator::engine::documents::{Documents as _, is_needed as _};
use decree_operator::engine::explain::{changes as _, deeds as _, pods as _};
use decree_operator::engine::fetch::{Error as _, Fetched as _, fetch as _};
use decree_operator::engine::ledger::{
    Authorities as _, Ledger as _, authorities as _, ledger as _, scan as _,
};
use decree_operator::engine::mirror::{Mirror as _, wanted as _};
use decree_operator::engine::notes::{Answer as _, Asked as _, Found as _, Notes as _, Read as _, Turn as _};
use decree_operator::engine::plan::copies::{drift as _, too_few as _};
use decree_operator::engine::plan::group::{Verdict as _, judge as _};
use decree_operator::engine::plan::log::{Known as _, Verdict as _, judge as _};
use decree_operator::engine::plan::mirror::{Step as _, Steps as _, steps as _, told as _};
use decree_operator::engine::plan::rights::question as _;
use decree_operator::engine::plan::settings::{Step as _, step as _};
use decree_operator::engine::plan::skip::{
    Log as _, Next as _, doubts_skipped as _, next as _, passed as _, remembered as _, status as _,
};
use decree_operator::engine::plan::version::{known as _, next as _};
use decree_operator::engine::plan::{Action as _, Plan as _, agents as _, plan as _};
use decree_operator::engine::problem::{Alert as _, Cure as _, Faults as _, Problem as _};
use decree_operator::engine::rights::{Asked as _, Question as _, Rights as _, doubted as _};
use decree_operator::engine::secrets::Secrets as _;
use decree_operator::engine::status::{Facts as _, forgets as _, is_ready as _, status as _};
use decree_operator::engine::tend::{Tended as _, tend as _};
use decree_operator::engine::trust::renew as _;
use decree_operator::engine::turns::{Brokers as _, Permits as _, Turns as _};
use decree_operator::engine::validate::validate as _;
use decree_operator::engine::{Error as _, name_of as _, on_error as _, reconcile as _};
use decree_operator::events::{Events as _, Note as _};
use decree_operator::evictor::{Error as _, Evictor as _};
use decree_operator::finalizers::patch as _;
use decree_operator::group::apply::{Applied as _, Error as _, apply as _, bind as _, status as _};
use decree_operator::group::bond::{bond as _, group_of as _};
use decree_operator::group::call::{Agent as _, Calls as _, Error as _};
use decree_operator::group::costs::costs as _;
use decree_operator::group::durability::{alerts as _, once as _, outlives as _, wanted as _};
use decree_operator::group::explain::{OF_ENGINE as _, changes as _, deeds as _};
use decree_operator::group::facts::{Decisions as _, Facts as _, Lost as _, Pod as _, Remembered as _};
use decree_operator::group::fetch::{
    Asked as _, Error as _, Fetched as _, agent as _, fetch as _, has_begun as _, now as _,
};
use decree_operator::group::genesis::{lost as _, read as _, written as _};
use decree_operator::group::heir::heir as _;
use decree_operator::group::notes::{GroupName as _, Notes as _, Survey as _};
use decree_operator::group::others::suffice as _;
use decree_operator::group::plan::plan as _;
use decree_operator::group::said::said as _;
use decree_operator::group::status::{Facts as _, status as _, with as _};
use decree_operator::group::step::{Order as _, Plan as _, Step as _, Why as _};
use decree_operator::group::timings::outdated as _;
use decree_operator::group::topics::decisions as _;
use decree_operator::group::validate::{Valid as _, validate as _};
use decree_operator::group::view::{CAUGHT_UP as _, Health as _, View as _, quorum as _};
use decree_operator::group::wanted::{makers as _, wanted as _};
use decree_operator::group::{Error as _, name_of as _, on_error as _, reconcile as _};
use decree_operator::health::{Error as _, Gate as _, Readiness as _, serve as _};
use decree_operator::identity::issue::{Error as _, issue as _};
use decree_operator::identity::keeper::{Authority as _, Keeper as _};
use decree_operator::identity::route::Issuer as _;
use decree_operator::identity::witness::{Cluster as _, Refusal as _, Witness as _};
use decree_operator::inject::container::{MESH as _, container as _, place as _};
use decree_operator::inject::injection::Injection as _;
use decree_operator::inject::liveness::{Guard as _, guard as _};
use decree_operator::inject::marks::{Status as _, annotations as _, labels as _};
use decree_operator::inject::outlives::{Outliving as _, outliving as _};
use decree_operator::inject::patch::{amend as _, patch as _};
use decree_operator::inject::pinned::Pinned as _;
use decree_operator::inject::ports::{moved as _, references as _};
use decree_operator::inject::refusal::Refusal as _;
use decree_operator::inject::select::{Decision as _, Skip as _, select as _};
use decree_operator::inject::sidecar::{
    Sidecar as _, USER as _, disk_for_state as _, limits_disk as _, with_disk as _,
};
use decree_operator::inject::volumes::{
    LOCAL as _, NAMES as _, claim as _, of_application as _, of_pod as _, of_sidecar as _, state_limit as _,
};
use decree_operator::inject::{Answer as _, answer as _};
use decree_operator::lease::record::{DURATION as _, Observed as _, claim as _, release as _, seize as _};
use decree_operator::lease::{Config as _, DEADLINE as _, Elector as _, Error as _, Leads as _, seize as _};
use decree_operator::metrics::{Ended as _, Metrics as _};
use decree_operator::render::budget::{lifted as _, of_class as _, of_group as _};
use decree_operator::render::document::{Log as _, document as _};
use decree_operator::render::gone::Pods as _;
use decree_operator::render::group::{group as _, timings as _};
use decree_operator::render::isolation::isolation as _;
use decree_operator::render::secret::{secret as _, skips as _};
use decree_operator::render::service::service as _;
use decree_operator::render::topics::{
    astray as _, decisions as _, drift as _, heartbeats as _, is_own as _, kept_proposals as _, log as _,
    proposals as _,
};
use decree_operator::render::{is_as as _, is_of as _, metadata as _};
use decree_operator::run::{Config as _, Error as _, run as _};
use decree_operator::spec::{
    Access as _, Class as _, Engine as _, Kafka as _, Order as _, Service as _, Tls as _,
};
use decree_operator::topics::kafka::{KafkaClusters as _, KafkaTopics as _, UNREACHABLE_FOR as _};
use decree_operator::topics::memory::MemoryTopics as _;
use decree_operator::topics::suite::{all as _, names as _};
use decree_operator::topics::{
    Clusters as _, Config as _, Error as _, NewTopic as _, Scan as _, Topic as _, Topics as _,
};
use decree_operator::uninstall::{Config as _, Error as _, uninstall as _};
use decree_operator::webhook::engines::{Cached as _, Engines as _, Error as _};
use decree_operator::webhook::review::Reviewer as _;
use decree_operator::webhook::{Config as _, Error as _, parting as _, reviews as _, run as _, serve as _};

// Paths released in commit b4f0fd5.
use decree_crds::engine::agents::{Batch as _, OnDivergence as _, StateCheck as _};
use decree_crds::engine::authorize::Authorize as _;
use decree_crds::engine::conflict_free::{
    ConflictFree as _, Counter as _, Deliver as _, LoginSecret as _, Redis as _, Sentinel as _,
};
use decree_crds::engine::events::Events as _;
use decree_crds::engine::kafka::{CertificateKeys as _, OAuth as _, PasswordKeys as _};
use decree_crds::engine::pulsar::{Pulsar as _, PulsarTls as _, PulsarToken as _, TokenSecret as _};
use decree_crds::engine::quota::Quota as _;
use decree_crds::engine::sidecar::Variable as _;
use decree_crds::engine::snapshots::{
    HttpSource as _, S3 as _, SnapshotSource as _, Snapshots as _, VolumeSource as _,
};
use decree_crds::engine::status::SnapshotStatus as _;
use decree_crds::engine::telemetry::{Headers as _, Otlp as _, Protocol as _, Telemetry as _};
use decree_crds::engine::tls::ClientTls as _;
use decree_crds::engine::upstreams::{Breaker as _, Upstream as _};
use decree_crds::labels::{RESET_DIGESTS as _, events_topic as _, pulsar_topic as _};
use decree_operator::admission::inject::container::{MESH as _, container as _, place as _};
use decree_operator::admission::inject::injection::Injection as _;
use decree_operator::admission::inject::liveness::{LivenessMode as _, guard as _};
use decree_operator::admission::inject::metadata::{Status as _, annotations as _, labels as _};
use decree_operator::admission::inject::patch::{amend as _, patch as _};
use decree_operator::admission::inject::persistence::{SurvivingVolumes as _, outliving as _};
use decree_operator::admission::inject::pinned::Pinned as _;
use decree_operator::admission::inject::ports::{moved as _, references as _};
use decree_operator::admission::inject::rejection::Refusal as _;
use decree_operator::admission::inject::select::{Decision as _, Skip as _, select as _};
use decree_operator::admission::inject::sidecar::{
    Sidecar as _, USER as _, disk_for_state as _, limits_disk as _, with_disk as _,
};
use decree_operator::admission::inject::snapshot_volume::SnapshotVolume as _;
use decree_operator::admission::inject::volumes::{
    LOCAL as _, NAMES as _, claim as _, of_application as _, of_pod as _, of_sidecar as _, state_limit as _,
};
use decree_operator::admission::inject::{Admission as _, admit as _};
use decree_operator::admission::webhook::engines::{Cached as _, Engines as _, Error as _};
use decree_operator::admission::webhook::review::Reviewer as _;
use decree_operator::admission::webhook::{
    Config as _, Error as _, close_on_shutdown as _, reviews as _, run as _, serve as _,
};
use decree_operator::backend::kafka::concurrency::{Brokers as _, Permits as _, QueryLimiter as _};
use decree_operator::backend::kafka::consumer_groups::{orphaned as _, prefix as _};
use decree_operator::backend::kafka::replication::{drift as _, insufficient_brokers as _};
use decree_operator::backend::kafka::topic_config::{
    config_drift as _, decisions as _, drift as _, enforced_proposals as _, heartbeats as _, is_managed as _,
    log as _, proposals as _,
};
use decree_operator::backend::kafka::topics::client::{
    KafkaClusters as _, KafkaTopics as _, UNREACHABLE_FOR as _,
};
use decree_operator::backend::kafka::topics::conformance::{all as _, names as _};
use decree_operator::backend::kafka::topics::memory::MemoryTopics as _;
use decree_operator::backend::kafka::topics::{
    Clusters as _, Config as _, Error as _, NewTopic as _, Scan as _, Topic as _, Topics as _,
};
use decree_operator::backend::pulsar::Cluster as _;
use decree_operator::backend::raft::client::{Agent as _, Error as _, PeerClient as _};
use decree_operator::backend::raft::deletion_cost::costs as _;
use decree_operator::backend::raft::disruption::{DisruptionAllowance as _, drains_blocked as _};
use decree_operator::backend::raft::durability::{alerts as _, once as _, outlives as _, wanted as _};
use decree_operator::backend::raft::eviction_safety::can_spare as _;
use decree_operator::backend::raft::facts::{
    Archive as _, DecisionsTopic as _, Facts as _, Lost as _, Pod as _, RecordedMember as _,
};
use decree_operator::backend::raft::genesis::{lost as _, read as _, written as _};
use decree_operator::backend::raft::name::GroupName as _;
use decree_operator::backend::raft::plan::plan as _;
use decree_operator::backend::raft::pod::{QueriedPod as _, agent as _, has_begun as _};
use decree_operator::backend::raft::step::{GateReason as _, LeaderRequest as _, Plan as _, Step as _};
use decree_operator::backend::raft::topics::decisions as _;
use decree_operator::backend::raft::transfer_target::transfer_target as _;
use decree_operator::backend::raft::view::{Health as _, MAX_CAUGHT_UP_LAG as _, View as _, quorum as _};
use decree_operator::connection_limit::{
    ConnectionLimiter as _, TrackedConnection as _, apply_http_limits as _,
};
use decree_operator::controller::cache::acls::{
    AclCheck as _, AclChecker as _, QueuedCheck as _, doubted as _,
};
use decree_operator::controller::cache::engines::{
    CreateRequest as _, EngineCache as _, ObservedTopics as _, QueryPermit as _, SettingsScan as _,
    TopicsResult as _, TrimAttempts as _,
};
use decree_operator::controller::cache::groups::{GroupCache as _, Survey as _};
use decree_operator::controller::cache::secrets::Secrets as _;
use decree_operator::controller::cache::sidecar_configs::{SidecarConfigCache as _, is_needed as _};
use decree_operator::controller::context::{Context as _, Stores as _};
use decree_operator::controller::engine::apply::{Applied as _, Error as _, apply as _, status as _};
use decree_operator::controller::engine::bound_group::{
    CaBundles as _, GroupView as _, authorities as _, ledger as _, scan as _,
};
use decree_operator::controller::engine::ca_bundle::renew as _;
use decree_operator::controller::engine::events::{action_events as _, changes as _, pods as _};
use decree_operator::controller::engine::fetch::{Error as _, Fetched as _, fetch as _};
use decree_operator::controller::engine::lifecycle::{
    Step as _, finalize as _, finalize_or_pause as _, is_paused as _, pause as _, set_not_ready as _,
    step as _, sync_finalizer as _,
};
use decree_operator::controller::engine::mirror::{GroupTopics as _, wanted as _};
use decree_operator::controller::engine::plan::acls::acl_check as _;
use decree_operator::controller::engine::plan::group::{Verdict as _, classify as _};
use decree_operator::controller::engine::plan::log::{Evidence as _, Verdict as _, classify as _};
use decree_operator::controller::engine::plan::mirror::{
    Step as _, Steps as _, sidecar_topics as _, steps as _,
};
use decree_operator::controller::engine::plan::settings::{Step as _, step as _};
use decree_operator::controller::engine::plan::skip::{
    Log as _, SkipPlan as _, in_doubt_is_skipped as _, next as _, passed as _, remembered as _, status as _,
};
use decree_operator::controller::engine::plan::version::{known as _, next as _};
use decree_operator::controller::engine::plan::{Action as _, Plan as _, agents as _, plan as _};
use decree_operator::controller::engine::remediate::{RemediationResult as _, remediate as _};
use decree_operator::controller::engine::status::{
    StatusInputs as _, is_ready as _, only_drops_conditions as _, status as _,
};
use decree_operator::controller::engine::{Error as _, name_of as _, on_error as _, reconcile as _};
use decree_operator::controller::group::agent_warnings::reported_warnings as _;
use decree_operator::controller::group::apply::{
    Applied as _, Error as _, apply as _, bind as _, status as _,
};
use decree_operator::controller::group::binding::{bond as _, group_of as _};
use decree_operator::controller::group::events::{action_events as _, changes as _};
use decree_operator::controller::group::expected_pods::{makers as _, wanted as _};
use decree_operator::controller::group::fetch::{Error as _, Fetched as _, fetch as _, now as _};
use decree_operator::controller::group::status::{Facts as _, status as _, with as _};
use decree_operator::controller::group::timings::outdated as _;
use decree_operator::controller::group::validate::{Valid as _, validate as _};
use decree_operator::controller::group::{Error as _, name_of as _, on_error as _, reconcile as _};
use decree_operator::kubernetes::client::{limited_client as _, uid as _};
use decree_operator::kubernetes::events::{Events as _, PendingEvent as _};
use decree_operator::kubernetes::evictor::{Error as _, Evictor as _};
use decree_operator::kubernetes::finalizers::patch as _;
use decree_operator::kubernetes::lease::record::{
    DURATION as _, Observed as _, claim as _, release as _, seize as _,
};
use decree_operator::kubernetes::lease::{
    Config as _, Elector as _, Error as _, Leadership as _, RENEW_DEADLINE as _, seize as _,
};
use decree_operator::kubernetes::pods::{
    class as _, is_injected as _, is_ready as _, is_terminal as _, is_terminating as _, is_unscheduled as _,
    named as _, owner as _, selector as _, selects as _, sidecar as _,
};
use decree_operator::model::conditions::{
    Alert as _, ENGINE_CONDITIONS as _, Problem as _, Resolution as _, ValidationErrors as _,
};
use decree_operator::model::credentials::{
    Credentials as _, Data as _, KAFKA_CLIENT_ID as _, Secrets as _, accesses as _, kafka_mechanism as _,
    names as _, resolve as _,
};
use decree_operator::model::feature_files::{resolve as _, secret_names as _};
use decree_operator::model::pulsar::{resolve as _, secret_names as _};
use decree_operator::model::sidecar_config::{Log as _, render as _};
use decree_operator::model::spec::{
    Access as _, Backend as _, Class as _, Engine as _, Kafka as _, Pulsar as _, Service as _, Tls as _,
};
use decree_operator::model::validate::validate as _;
use decree_operator::pki::ca::{
    Authority as _, Error as _, Material as _, SKEW as _, announce as _, created_at as _, generate as _,
    issuer as _, renew as _, retire as _, set_validity as _, swap as _,
};
use decree_operator::pki::ca_store::{CaStore as _, Error as _, REQUEST_TIMEOUT as _};
use decree_operator::pki::peers::ca_manager::{Authority as _, PeerCaManager as _};
use decree_operator::pki::peers::issue::{Error as _, issue as _};
use decree_operator::pki::peers::route::Issuer as _;
use decree_operator::pki::peers::token_review::{ApiTokenReviewer as _, Refusal as _, TokenReviewer as _};
use decree_operator::pki::profile::{Name as _, PEER_CERT_LIFETIME as _, Profile as _};
use decree_operator::pki::rotation::{Plan as _, PlanInputs as _, announced as _, plan as _};
use decree_operator::pki::secret::{read as _, rotation_requested as _, with_material as _};
use decree_operator::pki::webhook::ca_bundle::{ensure as _, trusts as _};
use decree_operator::pki::webhook::tls::{Error as _, server as _};
use decree_operator::pki::webhook::{Config as _, Error as _, WebhookCertManager as _};
use decree_operator::remediation::backoff::Backoff as _;
use decree_operator::remediation::bypass::{bypassed as _, selects as _};
use decree_operator::remediation::detector::digests::{
    Agreement as _, Difference as _, History as _, compare as _,
};
use decree_operator::remediation::detector::heartbeats::{
    HeartbeatSettings as _, Heartbeats as _, Source as _,
};
use decree_operator::remediation::detector::lag_window::SustainedLag as _;
use decree_operator::remediation::detector::leader_poll::{POLL_INTERVAL as _, run as _};
use decree_operator::remediation::detector::pulsar::run as _;
use decree_operator::remediation::detector::suspect::{
    AgentView as _, Detector as _, ExpectedPod as _, Liveness as _, Summary as _, View as _,
};
use decree_operator::remediation::evict::{
    Cause as _, Decision as _, Eviction as _, PendingEviction as _, decide as _, eviction_requests as _,
    on_replaced_log as _, present as _,
};
use decree_operator::remediation::history::{AwaitedReplacement as _, EvictionHistory as _};
use decree_operator::remediation::mirror_stalls::stalled as _;
use decree_operator::remediation::outdated::{BUILD as _, level as _, pods as _, sidecars as _};
use decree_operator::remediation::poison::{Attempts as _, InDoubtDelivery as _, remedy as _};
use decree_operator::remediation::protection::{
    Guards as _, budget_of_group as _, complete as _, engine_of as _, guards as _,
};
use decree_operator::remediation::uninjected::{
    replaceable as _, without_sidecar as _, would_be_injected as _,
};
use decree_operator::remediation::volumes::volume_warnings as _;
use decree_operator::resources::budget::{allowing_unready_evictions as _, of_class as _, of_group as _};
use decree_operator::resources::crds::yaml as _;
use decree_operator::resources::group::{group as _, timings as _};
use decree_operator::resources::network_policy::isolation as _;
use decree_operator::resources::revoked::CertifiedPods as _;
use decree_operator::resources::secret::{secret as _, skips as _};
use decree_operator::resources::service::service as _;
use decree_operator::resources::{belongs_to as _, is_up_to_date as _, metadata as _};
use decree_operator::runtime::uninstall::{Config as _, Error as _, uninstall as _};
use decree_operator::runtime::{Config as _, Error as _, run as _};
use decree_operator::telemetry::health::{Error as _, Gate as _, Readiness as _, serve as _};
use decree_operator::telemetry::metrics::{Metrics as _, ResultLabel as _};
