//! Hidden re-exports that keep the paths of release 0.1.0 compiling. Do not use them in new code.

/// Defines each released method as a hidden one that calls the method named after the `=`.
macro_rules! renamed {
    () => {};
    ($(#[$attr:meta])* fn $old:ident(&self $(, $arg:ident: $ty:ty)*) $(-> $ret:ty)? = $new:ident; $($rest:tt)*) => {
        #[doc(hidden)]
        $(#[$attr])*
        pub fn $old(&self $(, $arg: $ty)*) $(-> $ret)? {
            self.$new($($arg),*)
        }
        renamed! { $($rest)* }
    };
    (async fn $old:ident(&self $(, $arg:ident: $ty:ty)*) $(-> $ret:ty)? = $new:ident; $($rest:tt)*) => {
        #[doc(hidden)]
        pub async fn $old(&self $(, $arg: $ty)*) $(-> $ret)? {
            self.$new($($arg),*).await
        }
        renamed! { $($rest)* }
    };
}

pub(crate) mod backend_names;
pub(crate) mod replica_names;
pub(crate) mod service_names;

pub mod answer {
    pub use crate::server::response::{encode_id, respond};
}

pub mod api {
    pub use crate::server::api::{CONNECTIONS, DrainError, ask_to_drain, routers};
}

pub mod barrier {
    pub use crate::proposal::barrier::{Barriers, Error, Handle};
}

pub mod descriptors {
    pub use crate::runtime::fd_limit::raise;
}

pub mod follow {
    pub use crate::runtime::bootstrap::{
        Dependencies as Ports, Error, LiveConfig as Told, Publisher, open, run,
    };
}

pub mod health {
    pub use crate::server::admin::{CONNECTIONS, router, wait_alive};
}

pub mod heartbeat {
    pub use crate::backend::heartbeat::Publish;
    pub use crate::runtime::heartbeat::{heartbeat, run};

    pub mod heard {
        pub use crate::backend::raft::heartbeat::inbox::{HeartbeatStore as Heard, PATH, router};
    }

    #[cfg(feature = "kafka")]
    pub mod kafka {
        pub use crate::backend::kafka::heartbeat::TopicPublisher as Topic;
    }

    pub mod leader {
        pub use crate::backend::raft::heartbeat::sender::{
            Leader, LeaderLookup as Leads, LeaderPublisher as ToLeader,
        };
    }
}

pub mod intake {
    pub use crate::server::body::{BodyBudget as Intake, BufferedRequest as Taken, body_timeout as late};
}

pub mod life {
    pub use crate::app::instance::{Error, InstanceDetector as Life, InstanceId as Incarnation};

    pub mod boot {
        pub use crate::app::instance::boot_id::id;
    }

    pub mod listener {
        pub use crate::app::instance::listener::inodes;
    }

    pub mod scripted {
        pub use crate::app::instance::scripted::ScriptedDetector as ScriptedLife;
    }

    pub mod system {
        pub use crate::app::instance::system::KernelDetector as System;
    }

    pub mod verdict {
        pub use crate::app::instance::verdict::{
            Observation as Seen, PendingDelivery as Begun, RecordedState as Standing, Recovery as Course,
            Verdict, plan_recovery as course, verdict,
        };
    }
}

pub mod member {
    pub use crate::backend::raft::member::LocalMember as Seat;

    pub mod door {
        pub use crate::backend::raft::member::routes::router;
    }

    pub mod salvage {
        pub use crate::backend::raft::recovery::restore::{
            RestoreRequest as Wish, RestoreRequests as Salvage,
        };
    }
}

pub mod metrics {
    pub use crate::telemetry::metrics::{Metrics, ProposalResult as Proposed};

    pub mod timed {
        pub use crate::telemetry::metrics::timed::TimedApp as Timed;
    }
}

pub mod mirror {
    pub use crate::backend::raft::mirror::Error;

    pub mod decisions {
        pub use crate::backend::raft::mirror::decisions::{Decisions, Writer};
    }

    pub mod feed {
        pub use crate::backend::raft::mirror::proposals::{
            Proposal, ProposalReader as Proposals, ProposalSource as Feed,
        };
    }

    pub mod ingest {
        pub use crate::backend::raft::mirror::ingest::run;
    }

    #[cfg(feature = "kafka")]
    pub mod kafka {
        pub use crate::backend::raft::mirror::kafka::Topic;

        pub mod decisions {
            pub use crate::backend::raft::mirror::kafka::decisions::{Entries, KafkaDecisions};
        }

        pub mod feed {
            pub use crate::backend::raft::mirror::kafka::proposals::KafkaProposalSource as KafkaFeed;
        }

        pub mod lives {
            pub use crate::backend::raft::mirror::kafka::epochs::find;
        }

        pub mod restored {
            pub use crate::backend::raft::mirror::kafka::restore::restore;
        }
    }

    pub mod memory {
        pub use crate::backend::raft::mirror::memory::{MemoryDecisions, MemoryProposalSource as MemoryFeed};
    }

    pub mod publish {
        pub use crate::backend::raft::mirror::publish::run;
    }
}

pub mod peers {
    pub use crate::backend::raft::peers::{Error, MAX_BODY_BYTES as BODY_BYTES, Target};

    pub mod caller {
        pub use crate::backend::raft::peers::caller::{Caller, routes};
    }

    pub mod client {
        pub use crate::backend::raft::peers::client::PeerClient as Peers;
    }

    pub mod identity {
        pub use crate::backend::raft::peers::identity::{Error, Identities, Identity, Material, Scope};
    }

    pub mod issued {
        pub use crate::backend::raft::peers::issuance::{Error, Issuer, issue};
    }

    pub mod kept {
        pub use crate::backend::raft::peers::certificate_cache::{
            CachedCertificate as Kept, Error, load as kept, store as keep,
        };
    }

    pub mod refusal {
        pub use crate::backend::raft::peers::rejection::{Reason, Refusal, Refusals};
    }

    pub mod server {
        pub use crate::backend::raft::peers::server::serve;
    }
}

pub mod probe {
    pub use crate::app::probe::Probe;
}

pub mod problem {
    pub use crate::server::problem::Problem;
}

pub mod propose {
    pub use crate::proposal::{
        CommandState as Whereabouts, DEFAULT_WAIT, Error, MAX_PAYLOAD, MAX_PENDING as OUTSTANDING, MAX_WAIT,
        ProposalResponse as Answer, Proposer, Wait,
    };
}

pub mod readiness {
    pub use crate::agent::readiness::{
        ReadinessInputs as Facts, serving_blocker as unserving, troubles, unready,
    };
}

pub mod replicate {
    pub use crate::server::proxy::{CONNECTIONS, router};
}

pub mod run {
    pub use crate::runtime::{Error, run};
}

pub mod serve {
    pub use crate::server::listener::{Client, HEAD_BYTES, HEADERS, Limits, Timeouts as Patience, serve};
}

pub mod shutdown {
    pub use crate::agent::shutdown::{
        DRAIN_TIMEOUT as DRAIN_LIMIT, GRACE, Handle, KILL_MARGIN as MARGIN, Phase, ProposalListener as Door,
        SIGTERM_TIMEOUT as TERM_LIMIT, Shutdown, StepInputs as Seen,
    };
}

pub mod status {
    pub use crate::agent::status::{Status, status};
}

// A module that still exists shadows the glob in the crate root, so it re-exports its former contents itself.

pub(crate) mod in_app {
    pub use crate::app::{DeliveryError as End, HealthError as Unwell};

    pub mod end {
        pub use crate::app::classify::{
            Counted, DeliveryMode as Way, Disposition as Meaning, classify as meaning,
        };
    }
}

pub(crate) mod in_config {
    pub use crate::config::Locations as Places;

    pub mod document {
        pub use crate::config::watcher::{ConfigUpdates as Documents, State, Watch};
    }
}

pub(crate) mod in_log {
    pub use crate::log::{EntryFingerprint as Mark, StoredEntry as Stored};

    #[cfg(feature = "kafka")]
    pub mod kafka {
        pub use crate::backend::kafka::{KafkaLog, Settings};
    }

    pub mod raft {
        pub use crate::backend::raft::{RaftLog, Settings};

        pub mod alone {
            pub use crate::backend::raft::recovery::isolation::IsolationTimer as Alone;
        }

        pub mod answer {
            pub use crate::backend::raft::transport::handler::RpcHandler as Answers;
        }

        pub mod append {
            pub use crate::backend::raft::append::{AppendBatcher as Appends, Handle};
        }

        pub mod ask {
            pub use crate::backend::raft::transport::rpc::{
                Error, ProposeResult as Proposed, RaftTransport as Ask, RpcEnvelope as Letter,
                RpcRequest as Question, RpcResponse as Answer,
            };
        }

        pub mod disk {
            pub use crate::backend::raft::storage::disk::Disk;
        }

        pub mod genesis {
            pub use crate::backend::raft::storage::genesis::Genesis;
        }

        pub mod hand_over {
            pub use crate::backend::raft::leadership_transfer::{
                on_disk_full as where_the_disk_is_full, on_disk_stall as where_the_disk_stands, to, to_any,
            };
        }

        pub mod head {
            pub use crate::backend::raft::read_index::{
                Handle, READ_INDEX_TIMEOUT as LIMIT, ReadIndexBatcher as Heads, leader_head as here, ordered,
            };
        }

        pub mod hold {
            pub use crate::backend::raft::recovery::freeze::{Freeze as Hold, FreezeGuard as Pass};
        }

        pub mod lead {
            pub use crate::backend::raft::leader::{CommittedEntry as Certain, Leadership as Lead};
        }

        pub mod leave {
            pub use crate::backend::raft::membership::leave::{let_go, needed};
        }

        pub mod local {
            pub use crate::backend::raft::node::{Leader, RaftNode as Local};
        }

        pub mod machine {
            pub use crate::backend::raft::storage::state_machine::{
                Builder, Raft, SnapshotBound as Upto, StateMachine as Machine,
            };
        }

        pub mod measures {
            pub use crate::backend::raft::metrics::MemberMetrics as Measures;
        }

        pub mod membership {
            pub use crate::backend::raft::membership::{
                Change, Error, MAX_PROMOTION_LAG as CAUGHT_UP, change, initialize,
            };
        }

        pub mod mirrored {
            pub use crate::backend::raft::mirror::status::{MirrorStatus as Mirrored, State};
        }

        pub mod network {
            pub use crate::backend::raft::transport::network::{MemberClient as Way, Network};
        }

        pub mod order {
            pub use crate::backend::raft::sequencer::{COMMIT_TIMEOUT as LIMIT, Sequencer as Order};
        }

        pub mod peers {
            pub use crate::backend::raft::transport::http::{
                PeerTransport as OverPeers, RpcService as Answers, router,
            };
        }

        pub mod places {
            pub use crate::backend::raft::transport::addresses::{
                AddressBook as Places, ResolvingTransport as Placed,
            };
        }

        pub mod reader {
            pub use crate::backend::raft::reader::{GroupReader, first_visible as first_of};
        }

        pub mod recovery {
            pub use crate::backend::raft::recovery::{
                RecoveryStep as Note, note, noted, run_pending as carry_out,
            };
        }

        pub mod room {
            pub use crate::backend::raft::storage::watermark::{
                DiskMonitor as Room, Space, VolumeLimit as Allowance,
            };
        }

        pub mod scan {
            pub use crate::backend::raft::settings_scan::scan;
        }

        pub mod sealed {
            pub use crate::backend::raft::codec::{
                DecodedPayload as Sealed, Error, Ingested, Kind, encode_ingested as seal_ingested,
                encode_published as seal_published, encode_record as seal, kind, open, sum,
            };
        }

        pub mod settings {
            pub use crate::backend::raft::config::openraft;
        }

        pub mod store {
            pub use crate::backend::raft::storage::log_store::{
                Error, OfflineStore as Seed, RESTORED, Store, clear_restored, renew, restore,
            };
        }

        pub mod topics {
            pub use crate::backend::raft::mirror::cursors::TopicProgress as Topics;
        }

        pub mod types {
            pub use crate::backend::raft::types::{
                AppendRequest, AppendResponse, AppendResult, CommittedLeaderId, Entry, Fatal, Flushed, LogId,
                LogState, Member, MemberId, Members, Metrics, Payload, Proposal, Snapshot, SnapshotMeta,
                SnapshotResponse, StoredMembership, TransferRequest, TransferResponse, TypeConfig, Vote,
                VoteRequest, VoteResponse,
            };
        }

        pub mod view {
            pub use crate::backend::raft::view::{MemberProgress as Seen, View, view};
        }
    }

    pub mod refusals {
        pub use crate::log::failures::{BlockedOperations as Refusals, Operation as Way};
    }

    pub mod suite {
        pub use crate::log::conformance::{Factory, all};
    }
}

pub(crate) mod in_replica {
    pub use crate::replica::{ApplicationHealth as Application, KnownCommand as Known};
}

pub(crate) mod in_app_scripted {
    pub use crate::app::scripted::ScriptedResponse as Act;
}

pub(crate) mod in_config_credentials {
    pub use crate::config::credentials::load as of;
}

pub(crate) mod in_log_switch {
    pub use crate::log::switch::SwitchableLog as Switch;
}
