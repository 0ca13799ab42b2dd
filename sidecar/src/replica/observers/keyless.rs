//! Counts the commands that get no key. Replayed ones do not count, so a rebuild does not look like new traffic.

use crate::replica::core::applied::Applied;
use crate::replica::journal::Error;
use crate::replica::ports::observer::Observer;
use crate::replica::status::publisher::Writer;
use crate::replica::status::{KeylessCommands, Occurrences};

#[derive(Debug)]
pub(super) struct KeylessCounter(pub(super) Writer<KeylessCommands>);

impl Observer for KeylessCounter {
    fn applied(&mut self, Applied { entry, .. }: &Applied, is_live: bool) -> Result<(), Error> {
        if is_live && let Some(cause) = entry.no_key {
            let latest = entry.position();
            let mut all = self.0.lock();
            let earlier = all.get(&cause).map_or(0, |occurrences| occurrences.count);
            all.insert(cause, Occurrences { count: earlier + 1, latest });
        }
        Ok(())
    }
}
