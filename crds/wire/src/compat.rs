//! Hidden forwards that keep released names compiling. Do not use them in new code.

use crate::document::features::Features;
use crate::document::group::Group;
use crate::document::proxy::Proxy;
use crate::group::MemberId;

pub(crate) mod in_ancestor {
    pub use crate::ancestor::{add_margin as beyond, epoch_at as life};
}

pub(crate) mod in_document_skips {
    pub use crate::document::skips::MAX_SKIPPED as MOST;
}

pub(crate) mod in_heartbeat {
    pub use crate::heartbeat::ReceivedHeartbeat as Told;
}

pub(crate) mod in_pod_port {
    pub use crate::pod::port::wildcard_address as anywhere;
}

pub(crate) mod in_probe {
    pub use crate::probe::REPORTED_FAILURES as TOLD;
}

pub(crate) mod in_record {
    pub use crate::record::check_limits as fits;
}

pub(crate) mod in_shown {
    pub use crate::shown::truncate as shown;
}

impl Features {
    #[doc(hidden)]
    #[must_use]
    pub fn faults(&self) -> Vec<String> {
        self.validation_errors()
    }
}

impl Group {
    #[doc(hidden)]
    #[must_use]
    pub fn faults(&self) -> Vec<String> {
        self.validation_errors()
    }
}

impl Proxy {
    #[doc(hidden)]
    #[must_use]
    pub fn faults(&self) -> Vec<String> {
        self.validation_errors()
    }
}

impl MemberId {
    #[doc(hidden)]
    pub const NOBODY: Self = Self::UNKNOWN;
}
