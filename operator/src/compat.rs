//! Hidden re-exports that keep the paths of release 0.1.0 compiling. Do not use them in new code.

pub(crate) mod controller_names;
pub(crate) mod support_names;

pub mod care {

    pub mod backoff {
        pub use crate::remediation::backoff::Backoff;
    }

    pub mod bare {
        pub use crate::remediation::uninjected::{replaceable, without_sidecar as bare, would_be_injected};
    }

    pub mod bypass {
        pub use crate::remediation::bypass::{bypassed, selects};
    }

    pub mod evict {
        pub use crate::remediation::evict::{
            Cause, Decision, Eviction, PendingEviction as Outstanding, decide, eviction_requests as called,
            on_replaced_log as stranded, present,
        };
    }

    pub mod groups {
        pub use crate::backend::kafka::consumer_groups::{orphaned, prefix};
    }

    pub mod guard {
        pub use crate::remediation::protection::{Guards, budget_of_group, complete, engine_of, guards};
    }

    pub mod memory {
        pub use crate::remediation::history::{AwaitedReplacement as Awaited, EvictionHistory as Memory};
    }

    pub mod mirrors {
        pub use crate::remediation::mirror_stalls::stalled;
    }

    pub mod outdated {
        pub use crate::remediation::outdated::{BUILD, level, pods, sidecars};
    }

    pub mod pods {
        pub use crate::kubernetes::pods::{
            class, is_injected, is_ready, is_terminal as has_ended, is_terminating as is_ending,
            is_unscheduled, named, owner, selector, selects, sidecar,
        };
    }

    pub mod poison {
        pub use crate::remediation::poison::{Attempts, InDoubtDelivery as Doubt, remedy};
    }

    pub mod spared {
        pub use crate::backend::raft::disruption::{
            DisruptionAllowance as Spared, drains_blocked as undrainable,
        };
    }

    pub mod volumes {
        pub use crate::remediation::volumes::volume_warnings as filling;
    }
}

pub mod certs {
    pub use crate::pki::webhook::{Config, Error, WebhookCertManager as Keeper};

    pub mod authority {
        pub use crate::pki::ca::{
            Authority, Error, Material, SKEW, announce, created_at as made, generate as found, issuer, renew,
            retire, set_validity as lasting, swap,
        };
    }

    pub mod bundle {
        pub use crate::pki::webhook::ca_bundle::{ensure, trusts};
    }

    pub mod custody {
        pub use crate::pki::ca_store::{CaStore as Custody, Error, REQUEST_TIMEOUT as LIMIT};
    }

    pub mod plan {
        pub use crate::pki::rotation::{Plan, PlanInputs as Circumstances, announced, plan};
    }

    pub mod profile {
        pub use crate::pki::profile::{Name, PEER_CERT_LIFETIME as PEER_LIFE, Profile};
    }

    pub mod secret {
        pub use crate::pki::secret::{read, rotation_requested as asks, with_material as filled};
    }

    pub mod tls {
        pub use crate::pki::webhook::tls::{Error, server};
    }
}

pub mod cluster {
    pub use crate::kubernetes::client::{limited_client as in_turns, uid};
}

pub mod crds {
    pub use crate::resources::crds::yaml;
}

pub mod credentials {
    pub use crate::model::credentials::{
        Credentials, Data, KAFKA_CLIENT_ID as CLIENT, Secrets, accesses, kafka_mechanism as native, names,
        resolve as of,
    };
}

pub mod crowd {
    pub use crate::connection_limit::{
        ConnectionLimiter as Crowd, TrackedConnection as Member, apply_http_limits as bound,
    };
}

pub mod detector {

    pub mod digests {
        pub use crate::remediation::detector::digests::{Agreement, History, compare};
    }

    pub mod heartbeats {
        pub use crate::remediation::detector::heartbeats::{
            HeartbeatSettings as Followed, Heartbeats, Source,
        };
    }

    pub mod leaders {
        pub use crate::remediation::detector::leader_poll::{POLL_INTERVAL as EVERY, run};
    }

    pub mod suspect {
        pub use crate::remediation::detector::suspect::{
            AgentView, Detector, ExpectedPod as Expected, Liveness, Summary, View,
        };
    }
}

pub mod engine {
    pub use crate::controller::engine::{Error, name_of, on_error, reconcile};

    pub mod apply {
        pub use crate::controller::engine::apply::{Applied, Error, apply, status};
    }

    pub mod aside {
        pub use crate::controller::engine::lifecycle::{
            Step, finalize as leave, finalize_or_pause as look, is_paused, pause, set_not_ready as fail,
            step, sync_finalizer as hold,
        };
    }

    pub mod context {
        pub use crate::controller::context::{Context, Stores};
    }

    pub mod documents {
        pub use crate::controller::cache::sidecar_configs::{SidecarConfigCache as Documents, is_needed};
    }

    pub mod explain {
        pub use crate::controller::engine::events::{action_events as deeds, changes, pods};
    }

    pub mod fetch {
        pub use crate::controller::engine::fetch::{Error, Fetched, fetch};
    }

    pub mod ledger {
        pub use crate::controller::engine::bound_group::{
            CaBundles as Authorities, GroupView as Ledger, authorities, ledger, scan,
        };
    }

    pub mod mirror {
        pub use crate::controller::engine::mirror::{GroupTopics as Mirror, wanted};
    }

    pub mod notes {
        pub use crate::controller::cache::engines::{
            CreateRequest as Asked, EngineCache as Notes, ObservedTopics as Found, QueryPermit as Turn,
            SettingsScan as Read, TopicsResult as Answer,
        };
    }

    pub mod plan {
        pub use crate::controller::engine::plan::{Action, Plan, agents, plan};

        pub mod copies {
            pub use crate::backend::kafka::replication::{drift, insufficient_brokers as too_few};
        }

        pub mod group {
            pub use crate::controller::engine::plan::group::{Verdict, classify as judge};
        }

        pub mod log {
            pub use crate::controller::engine::plan::log::{Evidence as Known, Verdict, classify as judge};
        }

        pub mod mirror {
            pub use crate::controller::engine::plan::mirror::{Step, Steps, sidecar_topics as told, steps};
        }

        pub mod rights {
            pub use crate::controller::engine::plan::acls::acl_check as question;
        }

        pub mod settings {
            pub use crate::controller::engine::plan::settings::{Step, step};
        }

        pub mod skip {
            pub use crate::controller::engine::plan::skip::{
                Log, SkipPlan as Next, in_doubt_is_skipped as doubts_skipped, next, passed, remembered,
                status,
            };
        }

        pub mod version {
            pub use crate::controller::engine::plan::version::{known, next};
        }
    }

    pub mod problem {
        pub use crate::model::conditions::{Alert, Problem, Resolution as Cure, ValidationErrors as Faults};
    }

    pub mod rights {
        pub use crate::controller::cache::acls::{
            AclCheck as Question, AclChecker as Rights, QueuedCheck as Asked, doubted,
        };
    }

    pub mod secrets {
        pub use crate::controller::cache::secrets::Secrets;
    }

    pub mod status {
        pub use crate::controller::engine::status::{
            StatusInputs as Facts, is_ready, only_drops_conditions as forgets, status,
        };
    }

    pub mod tend {
        pub use crate::controller::engine::remediate::{RemediationResult as Tended, remediate as tend};
    }

    pub mod trust {
        pub use crate::controller::engine::ca_bundle::renew;
    }

    pub mod turns {
        pub use crate::backend::kafka::concurrency::{Brokers, Permits, QueryLimiter as Turns};
    }

    pub mod validate {
        pub use crate::model::validate::validate;
    }
}

pub mod events {
    pub use crate::kubernetes::events::{Events, PendingEvent as Note};
}

pub mod evictor {
    pub use crate::kubernetes::evictor::{Error, Evictor};
}

pub mod finalizers {
    pub use crate::kubernetes::finalizers::patch;
}

pub mod group {
    pub use crate::controller::group::{Error, name_of, on_error, reconcile};

    pub mod apply {
        pub use crate::controller::group::apply::{Applied, Error, apply, bind, status};
    }

    pub mod bond {
        pub use crate::controller::group::binding::{bond, group_of};
    }

    pub mod call {
        pub use crate::backend::raft::client::{Agent, Error, PeerClient as Calls};
    }

    pub mod costs {
        pub use crate::backend::raft::deletion_cost::costs;
    }

    pub mod durability {
        pub use crate::backend::raft::durability::{alerts, once, outlives, wanted};
    }

    pub mod explain {
        pub use crate::controller::group::events::{action_events as deeds, changes};
        pub use crate::model::conditions::ENGINE_CONDITIONS as OF_ENGINE;
    }

    pub mod facts {
        pub use crate::backend::raft::facts::{
            DecisionsTopic as Decisions, Facts, Lost, Pod, RecordedMember as Remembered,
        };
    }

    pub mod fetch {
        pub use crate::backend::raft::pod::{QueriedPod as Asked, agent, has_begun};
        pub use crate::controller::group::fetch::{Error, Fetched, fetch, now};
    }

    pub mod genesis {
        pub use crate::backend::raft::genesis::{lost, read, written};
    }

    pub mod heir {
        pub use crate::backend::raft::transfer_target::transfer_target as heir;
    }

    pub mod notes {
        pub use crate::backend::raft::name::GroupName;
        pub use crate::controller::cache::groups::{GroupCache as Notes, Survey};
    }

    pub mod others {
        pub use crate::backend::raft::eviction_safety::can_spare as suffice;
    }

    pub mod plan {
        pub use crate::backend::raft::plan::plan;
    }

    pub mod said {
        pub use crate::controller::group::agent_warnings::reported_warnings as said;
    }

    pub mod status {
        pub use crate::controller::group::status::{Facts, status, with};
    }

    pub mod step {
        pub use crate::backend::raft::step::{GateReason as Why, LeaderRequest as Order, Plan, Step};
    }

    pub mod timings {
        pub use crate::controller::group::timings::outdated;
    }

    pub mod topics {
        pub use crate::backend::raft::topics::decisions;
    }

    pub mod validate {
        pub use crate::controller::group::validate::{Valid, validate};
    }

    pub mod view {
        pub use crate::backend::raft::view::{Health, MAX_CAUGHT_UP_LAG as CAUGHT_UP, View, quorum};
    }

    pub mod wanted {
        pub use crate::controller::group::expected_pods::{makers, wanted};
    }
}

pub mod health {
    pub use crate::telemetry::health::{Error, Gate, Readiness, serve};
}

pub mod identity {

    pub mod issue {
        pub use crate::pki::peers::issue::{Error, issue};
    }

    pub mod keeper {
        pub use crate::pki::peers::ca_manager::{Authority, PeerCaManager as Keeper};
    }

    pub mod route {
        pub use crate::pki::peers::route::Issuer;
    }

    pub mod witness {
        pub use crate::pki::peers::token_review::{
            ApiTokenReviewer as Cluster, Refusal, TokenReviewer as Witness,
        };
    }
}

pub mod inject {
    pub use crate::admission::inject::{Admission as Answer, admit as answer};

    pub mod container {
        pub use crate::admission::inject::container::{MESH, container, place};
    }

    pub mod injection {
        pub use crate::admission::inject::injection::Injection;
    }

    pub mod liveness {
        pub use crate::admission::inject::liveness::{LivenessMode as Guard, guard};
    }

    pub mod marks {
        pub use crate::admission::inject::metadata::{Status, annotations, labels};
    }

    pub mod outlives {
        pub use crate::admission::inject::persistence::{SurvivingVolumes as Outliving, outliving};
    }

    pub mod patch {
        pub use crate::admission::inject::patch::{amend, patch};
    }

    pub mod pinned {
        pub use crate::admission::inject::pinned::Pinned;
    }

    pub mod ports {
        pub use crate::admission::inject::ports::{moved, references};
    }

    pub mod refusal {
        pub use crate::admission::inject::rejection::Refusal;
    }

    pub mod select {
        pub use crate::admission::inject::select::{Decision, Skip, select};
    }

    pub mod sidecar {
        pub use crate::admission::inject::sidecar::{Sidecar, USER, disk_for_state, limits_disk, with_disk};
    }

    pub mod volumes {
        pub use crate::admission::inject::volumes::{
            LOCAL, NAMES, claim, of_application, of_pod, of_sidecar, state_limit,
        };
    }
}

pub mod lease {
    pub use crate::kubernetes::lease::{
        Config, Elector, Error, Leadership as Leads, RENEW_DEADLINE as DEADLINE, seize,
    };

    pub mod record {
        pub use crate::kubernetes::lease::record::{DURATION, Observed, claim, release, seize};
    }
}

pub mod metrics {
    pub use crate::telemetry::metrics::{Metrics, ResultLabel as Ended};
}

pub mod render {
    pub use crate::resources::{belongs_to as is_of, is_up_to_date as is_as, metadata};

    pub mod budget {
        pub use crate::resources::budget::{allowing_unready_evictions as lifted, of_class, of_group};
    }

    pub mod document {
        pub use crate::model::sidecar_config::{Log, render as document};
    }

    pub mod gone {
        pub use crate::resources::revoked::CertifiedPods as Pods;
    }

    pub mod group {
        pub use crate::resources::group::{group, timings};
    }

    pub mod isolation {
        pub use crate::resources::network_policy::isolation;
    }

    pub mod secret {
        pub use crate::resources::secret::{secret, skips};
    }

    pub mod service {
        pub use crate::resources::service::service;
    }

    pub mod topics {
        pub use crate::backend::kafka::topic_config::{
            config_drift as astray, decisions, drift, enforced_proposals as kept_proposals, heartbeats,
            is_managed as is_own, log, proposals,
        };
    }
}

pub mod run {
    pub use crate::runtime::{Config, Error, run};
}

pub mod spec {
    pub use crate::model::spec::{Access, Backend as Order, Class, Engine, Kafka, Service, Tls};
}

pub mod topics {
    pub use crate::backend::kafka::topics::{Clusters, Config, Error, NewTopic, Scan, Topic, Topics};

    pub mod kafka {
        pub use crate::backend::kafka::topics::client::{KafkaClusters, KafkaTopics, UNREACHABLE_FOR};
    }

    pub mod memory {
        pub use crate::backend::kafka::topics::memory::MemoryTopics;
    }

    pub mod suite {
        pub use crate::backend::kafka::topics::conformance::{all, names};
    }
}

pub mod uninstall {
    pub use crate::runtime::uninstall::{Config, Error, uninstall};
}

pub mod webhook {
    pub use crate::admission::webhook::{Config, Error, close_on_shutdown as parting, reviews, run, serve};

    pub mod engines {
        pub use crate::admission::webhook::engines::{Cached, Engines, Error};
    }

    pub mod review {
        pub use crate::admission::webhook::review::Reviewer;
    }
}
