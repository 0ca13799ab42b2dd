//! Released names of functions and methods in the controllers and the brokers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use decree_kafka::Connection;
use decree_wire::member::{Found, Surveyed};
use decree_wire::position::{EngineName, Incarnation};
use k8s_openapi::api::core::v1::Secret;
use kube::Client;

use crate::backend::kafka::concurrency::{Brokers, Permits, QueryLimiter};
use crate::backend::kafka::topics::memory::MemoryTopics;
use crate::backend::kafka::topics::{Error, Scan, Topics};
use crate::backend::raft::name::GroupName;
use crate::backend::raft::pod::QueriedPod;
use crate::controller::cache::acls::{AclCheck, AclChecker};
use crate::controller::cache::engines::{
    CreateRequest, EngineCache, ObservedTopics, QueryPermit, SettingsScan, TopicsResult,
};
use crate::controller::cache::groups::GroupCache;
use crate::controller::cache::secrets::Secrets;
use crate::controller::cache::sidecar_configs::SidecarConfigCache;
use crate::controller::context::{Context, Stores};
use crate::controller::group::fetch::Fetched;
use crate::model::credentials;
use crate::remediation::detector::heartbeats::{HeartbeatSettings, Heartbeats};
use crate::remediation::detector::suspect::{ExpectedPod, View};
use crate::remediation::history::EvictionHistory;

/// Defines each released `&self` method as a call of its current name.
macro_rules! forward {
    ($type:ty { $($old:ident => $new:ident($($name:ident: $argument:ty),*) $(-> $result:ty)?;)* }) => {
        impl $type {$(
            #[doc(hidden)]
            pub fn $old(&self, $($name: $argument),*) $(-> $result)? {
                self.$new($($name),*)
            }
        )*}
    };
}

forward!(EngineCache {
    turn => try_acquire_query(name: &EngineName, now: Instant) -> QueryPermit;
    first_sight => observe_generation(name: &EngineName, generation: &(String, i64)) -> bool;
    fails_again => record_failure(name: &EngineName) -> bool;
    finished => record_success(name: &EngineName);
    connects => set_connection(name: &EngineName, connection: &Connection);
    refused => has_credential_error(name: &EngineName) -> bool;
    fresh => cached_topics(name: &EngineName, now: Instant) -> Option<TopicsResult>;
    scanned => cached_scan(name: &EngineName, id: &str) -> Option<Scan>;
    wrote => record_write(name: &EngineName, version: &str);
    first => first_settings_scan(name: &EngineName, id: &str) -> Option<Scan>;
    has_first => record_first_settings_scan(name: &EngineName, id: &str, scan: Scan);
    rests => schedule_resync(name: &EngineName, now: Instant);
    read => settings_scan(name: &EngineName, id: &str) -> Option<SettingsScan>;
    has_read => advance_settings_scan(name: &EngineName, id: &str, scan: Scan);
    is_unread => has_unread_settings(name: &EngineName, now: Instant) -> bool;
    has_appended => record_append_acknowledged(name: &EngineName, now: Instant);
    appended => record_append_attempt(name: &EngineName);
    asks => record_create_request(name: &EngineName, request: CreateRequest);
    asked_in_vain => clear_create_request(name: &EngineName);
    has_asked => has_create_request(name: &EngineName, request: &CreateRequest) -> bool;
    answered => record_topics(
        name: &EngineName, client: Option<Arc<dyn Topics>>, response: TopicsResult, now: Instant
    );
    changed => invalidate_topics(name: &EngineName);
    unsettled => schedule_recheck(name: &EngineName, now: Instant);
    due => requeue_delay(name: &EngineName, has_agents: bool, now: Instant) -> Duration;
    numbers_due => is_progress_due(name: &EngineName, now: Instant) -> bool;
    numbers_written => record_progress_write(name: &EngineName, now: Instant);
    keeps_back => suppresses_status(name: &EngineName, is_transient: bool, now: Instant) -> bool;
    cluster => kafka_client(name: &EngineName) -> Option<Arc<dyn Topics>>;
});

forward!(GroupCache {
    numbers_due => is_progress_due(name: &GroupName, now: Instant) -> bool;
    numbers_written => record_progress_write(name: &GroupName, now: Instant);
    wrote => record_write(name: &GroupName, version: &str);
    asked => record_survey(name: &GroupName, epoch: &Incarnation, surveyed: Option<Surveyed>, now: Instant);
    looked => record_decisions(name: &GroupName, key: (String, String), found: Result<Found, String>, now: Instant);
    led => clear_topic_state(name: &GroupName);
});

forward!(AclChecker {
    ask => schedule(name: &EngineName, check: &AclCheck, unhealthy: bool, now: Instant) -> Option<Duration>;
    refusal => last_error(name: &EngineName) -> Option<Error>;
});

forward!(Heartbeats {
    follow => monitor(name: &EngineName, settings: HeartbeatSettings, pods: Vec<ExpectedPod>, now: Instant);
    glance => peek(name: &EngineName, now: Instant) -> View;
    deaf => read_error(name: &EngineName, now: Instant) -> Option<String>;
});

forward!(Error {
    refuses => is_credential_error() -> bool;
    made_nothing => created_nothing() -> bool;
});

forward!(Brokers {
    answered => record_reachability(error: Option<&Error>);
    silence => unreachable_error() -> Option<Error>;
});

forward!(MemoryTopics {
    set_away => set_unavailable(unavailable: bool);
    set_mute => set_drops_create_responses(drops: bool);
});

forward!(QueryLimiter { take => try_acquire(brokers: &Brokers, failed: bool) -> Option<Permits>; });
forward!(Context { nudge => trigger_reconcile(name: EngineName); });
forward!(Fetched { asked => pod(pod: &str) -> Option<&QueriedPod>; });

impl EngineCache {
    #[doc(hidden)]
    pub fn care<T>(&self, name: &EngineName, with: impl FnOnce(&mut EvictionHistory) -> T) -> T {
        self.with_eviction_history(name, with)
    }
}

impl ObservedTopics {
    #[doc(hidden)]
    #[must_use]
    pub fn slim(self, wanted: impl Fn(&str) -> bool) -> Self {
        self.retain_config(wanted)
    }
}

impl Stores {
    #[doc(hidden)]
    pub async fn seen(&self) -> bool {
        self.wait_until_synced().await
    }
}

impl Secrets {
    #[doc(hidden)]
    pub async fn of(
        &self,
        client: &Client,
        namespace: &str,
        names: BTreeSet<String>,
        refresh: bool,
    ) -> Result<credentials::Secrets, kube::Error> {
        self.get(client, namespace, names, refresh).await
    }
}

impl SidecarConfigCache {
    #[doc(hidden)]
    pub async fn of(
        &self,
        client: &Client,
        name: &EngineName,
        needed: bool,
        now: Instant,
    ) -> Result<Option<Secret>, kube::Error> {
        self.get(client, name, needed, now).await
    }
}

pub(crate) mod in_cache_acls {
    pub use crate::controller::cache::acls::has_unhealthy_agents as doubted;
}

pub(crate) mod in_bound_group {
    pub use crate::controller::engine::bound_group::{ca_bundles as authorities, group_view as ledger};
}

pub(crate) mod in_plan_skip {
    pub use crate::controller::engine::plan::skip::skipped_status as remembered;
}

pub(crate) mod in_group_binding {
    pub use crate::controller::group::binding::select_engine as bond;
}

pub(crate) mod in_group_expected_pods {
    pub use crate::controller::group::expected_pods::stateful_sets as makers;
}

pub(crate) mod in_group_fetch {
    pub use crate::controller::group::fetch::read_group as now;
}

pub(crate) mod in_group_status {
    pub use crate::controller::group::status::with_condition as with;
}
