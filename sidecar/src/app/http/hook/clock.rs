//! The time that the sidecar's own reads see during a replay.
//!
//! A read can change what later commands find. With the present time, a health check that counts a cache's entries would
//! expire those that the next replayed command still needs.

use std::fmt;
use std::sync::{Arc, OnceLock};

use decree_wire::hook::Capability;
use parking_lot::Mutex;

use crate::util::ambient::random_id;

/// The replica whose replay the clock follows.
pub(crate) trait Replay: Send + Sync + fmt::Debug {
    fn is_replaying(&self) -> bool;
}

#[derive(Debug, Default)]
pub(crate) struct ReplayClock {
    replay: OnceLock<Arc<dyn Replay>>,
    /// The generator and the log time of the application's state.
    state: Mutex<Option<(u32, i64)>>,
}

impl ReplayClock {
    pub(crate) fn follow(&self, replay: Arc<dyn Replay>) {
        self.replay.get_or_init(|| replay);
    }

    pub(crate) fn set(&self, generator: u32, log_time: i64) {
        *self.state.lock() = Some((generator, log_time));
    }

    /// Sets the clock before an empty application's first command.
    pub(crate) fn start(&self, generator: u32, log_time: i64) {
        self.state.lock().get_or_insert((generator, log_time));
    }

    pub(crate) fn reset(&self) {
        *self.state.lock() = None;
    }

    /// The `decree-hook` header for a read, without its token. `None` if the read has the present time.
    pub(super) fn instruction(&self) -> Option<String> {
        let (generator, log_time) = (*self.state.lock())?;
        (Capability::SidecarClock.is_in(generator) && self.replay.get()?.is_replaying())
            .then(|| format!("{generator} read {log_time} {}{}", random_id().simple(), random_id().simple()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Replay for Mutex<bool> {
        fn is_replaying(&self) -> bool {
            *self.lock()
        }
    }

    #[test]
    fn reads_have_the_states_time_only_during_a_replay() {
        let is_replaying = Arc::new(Mutex::new(true));
        let clock = ReplayClock::default();
        clock.follow(is_replaying.clone());
        clock.start(2, 500);
        assert_eq!(clock.instruction(), None);
        clock.set(5, 1000);
        clock.start(5, 9000);
        assert_eq!(clock.instruction().unwrap().strip_prefix("5 read 1000 ").unwrap().len(), 64);
        *is_replaying.lock() = false;
        assert_eq!(clock.instruction(), None);
    }
}
