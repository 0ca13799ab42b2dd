//! Shrinks batches after a failure, so that an application that cannot handle their size still makes progress.

use std::time::Duration;

use decree_wire::document::batch::BatchLimits;
use tokio::time::Instant;

/// Time without a failed batch after which the configured limits apply again.
const RECOVERY_TIME: Duration = Duration::from_secs(3600);

#[derive(Debug)]
pub(crate) struct BatchSize {
    configured: BatchLimits,
    /// The lowered number of commands, and the time of the last failure.
    lowered: Option<(usize, Instant)>,
}

impl BatchSize {
    pub(crate) fn new(configured: BatchLimits) -> Self {
        Self { configured, lowered: None }
    }

    pub(crate) fn limits(&self) -> BatchLimits {
        match self.lowered.filter(|(_, failed)| failed.elapsed() < RECOVERY_TIME) {
            Some((max_commands, _)) => BatchLimits { max_commands, ..self.configured },
            None => self.configured,
        }
    }

    pub(crate) fn halve(&mut self) {
        let max_commands = self.limits().max_commands.div_ceil(2);
        tracing::warn!(max_commands, "a batch failed; sending smaller ones for an hour");
        self.lowered = Some((max_commands, Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_batch_size_halves_down_to_one_and_recovers() {
        let mut size = BatchSize::new(BatchLimits { max_commands: 5, max_bytes: 1 });
        for expected in [3, 2, 1, 1] {
            size.halve();
            assert_eq!(size.limits().max_commands, expected);
        }
        tokio::time::advance(RECOVERY_TIME).await;
        assert_eq!(size.limits().max_commands, 5);
    }
}
