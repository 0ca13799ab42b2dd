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
