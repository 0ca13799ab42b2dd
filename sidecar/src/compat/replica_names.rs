//! Released names of functions and methods in the replica.

use decree_wire::heartbeat::Trouble;

use crate::replica::{Handle, PassThroughGuard};

#[doc(hidden)]
impl Handle {
    #[must_use]
    pub fn asks(&self) -> PassThroughGuard {
        self.track_pass_through()
    }

    pub fn answerer_known(&self) -> Result<(), Trouble> {
        self.responder_known()
    }

    #[must_use]
    pub fn delivers(&self) -> bool {
        self.is_delivering()
    }
}

#[doc(hidden)]
impl PassThroughGuard {
    pub fn answered(self) {
        self.responded();
    }
}
