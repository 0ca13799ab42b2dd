//! Hidden forwards that keep released names compiling. Do not use them in new code.

use crate::engine::status::SettingsStatus;

pub(crate) mod in_labels {
    pub use crate::labels::{
        REFRESH_REQUESTED as TOLD, UNINJECTED as BARE, config_secret as document_secret,
    };
}

impl SettingsStatus {
    #[doc(hidden)]
    #[must_use]
    pub fn doubted(self) -> Self {
        self.invalidated()
    }
}
