//! Classifies the result of a delivery as final, retryable or in doubt. No I/O.
//!
//! A 500 response to a replicated request is final. If it were retried, one client's bad request could halt every
//! replica.

use std::time::Duration;

use super::DeliveryError;

/// A rejection that takes this long may come from a timeout, with the application still processing the
/// command.
const SLOW_REJECTION: Duration = Duration::from_secs(1);

/// How commands reach the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeliveryMode {
    /// Each command is POSTed to a dedicated endpoint. A 5xx response means "not applied".
    Apply,
    /// Requests are replayed verbatim. A 5xx response is an ordinary outcome.
    Replicate,
}

/// What the replica does with the result of a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disposition {
    /// The application processed the command. The replica advances.
    Outcome,
    /// The command was not processed. The replica retries with backoff and does not advance.
    Again(Counted),
    /// It is unknown whether the application processed the command.
    InDoubt,
}

/// Whether a retry counts as a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counted {
    /// The command did not cause the failure.
    No,
    /// Counts unless the health check also fails, which points to the application instead of the command.
    UnlessUnwell,
    /// The command may have caused the failure.
    Yes,
}

/// Classifies `result`, a response status or a transport error, for a delivery that lasted `elapsed`.
pub(crate) fn classify(
    mode: DeliveryMode,
    result: Result<u16, &DeliveryError>,
    elapsed: Duration,
) -> Disposition {
    match (mode, result) {
        (_, Ok(408 | 503)) | (DeliveryMode::Apply, Ok(504)) if elapsed >= SLOW_REJECTION => {
            Disposition::InDoubt
        }
        (_, Err(DeliveryError::NotConnected(_) | DeliveryError::Refused(_)) | Ok(408 | 429)) => {
            Disposition::Again(Counted::No)
        }
        (_, Ok(503)) => Disposition::Again(Counted::UnlessUnwell),
        (DeliveryMode::Apply, Ok(500..=599)) => Disposition::Again(Counted::Yes),
        (DeliveryMode::Apply | DeliveryMode::Replicate, Ok(_)) => Disposition::Outcome,
        (_, Err(DeliveryError::Lost(_) | DeliveryError::Invalid(_))) => Disposition::InDoubt,
    }
}

/// Whether `status`, as the response to a whole batch, shows that none of its commands was applied. Any other
/// error may have interrupted the application halfway through.
pub(crate) fn precedes_batch(status: u16, elapsed: Duration) -> bool {
    matches!(status, 401 | 413 | 415 | 429) || matches!(status, 408 | 503) && elapsed < SLOW_REJECTION
}

/// How many commands at the start of a batch of `size` were applied, given the dispositions of the outcomes.
///
/// # Errors
/// Why the batch is in doubt.
pub(crate) fn applied_prefix(size: usize, outcomes: &[Disposition]) -> Result<usize, String> {
    let applied = outcomes.iter().take_while(|outcome| **outcome == Disposition::Outcome).count();
    let rest = &outcomes[applied..];
    if outcomes.len() > size || rest.is_empty() && applied < size {
        Err(format!("it has {} outcomes for {size} commands", outcomes.len()))
    } else if rest.contains(&Disposition::InDoubt) {
        Err("a command timed out".into())
    } else if rest.contains(&Disposition::Outcome) {
        Err("the application continued after a command that must be retried".into())
    } else {
        Ok(applied)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_may_end_early_only_at_a_command_that_is_retried() {
        use Disposition::{InDoubt, Outcome};
        let retry = Disposition::Again(Counted::Yes);
        for (outcomes, applied) in [
            (&[Outcome, Outcome, Outcome][..], Some(3)),
            (&[Outcome, retry], Some(1)),
            (&[Outcome, retry, retry], Some(1)),
            (&[retry], Some(0)),
            (&[], None),
            (&[Outcome, Outcome], None),
            (&[Outcome, Outcome, Outcome, retry], None),
            (&[Outcome, retry, Outcome], None),
            (&[Outcome, InDoubt], None),
        ] {
            assert_eq!(applied_prefix(3, outcomes).ok(), applied, "{outcomes:?}");
        }
    }

    #[test]
    fn results_are_classified_by_status_and_delivery_mode() {
        use Counted::{No, UnlessUnwell, Yes};
        use Disposition::{Again, InDoubt, Outcome};
        let not_connected = DeliveryError::NotConnected(String::new());
        let lost = DeliveryError::Lost(String::new());
        let table: [(Result<u16, &DeliveryError>, Disposition, Disposition); 14] = [
            // end                apply                 replicate
            (Ok(200), Outcome, Outcome),
            (Ok(204), Outcome, Outcome),
            (Ok(304), Outcome, Outcome),
            (Ok(400), Outcome, Outcome),
            (Ok(404), Outcome, Outcome),
            (Ok(409), Outcome, Outcome),
            (Ok(408), Again(No), Again(No)),
            (Ok(429), Again(No), Again(No)),
            (Ok(503), Again(UnlessUnwell), Again(UnlessUnwell)),
            (Ok(500), Again(Yes), Outcome),
            (Ok(502), Again(Yes), Outcome),
            (Ok(599), Again(Yes), Outcome),
            (Err(&not_connected), Again(No), Again(No)),
            (Err(&lost), InDoubt, InDoubt),
        ];
        for (result, apply, replicate) in table {
            let elapsed = SLOW_REJECTION - Duration::from_millis(1);
            assert_eq!(classify(DeliveryMode::Apply, result, elapsed), apply, "apply {result:?}");
            assert_eq!(classify(DeliveryMode::Replicate, result, elapsed), replicate, "replicate {result:?}");
        }
    }

    #[test]
    fn a_slow_rejection_leaves_the_delivery_in_doubt() {
        for status in [408, 503] {
            for mode in [DeliveryMode::Apply, DeliveryMode::Replicate] {
                assert_eq!(
                    classify(mode, Ok(status), SLOW_REJECTION),
                    Disposition::InDoubt,
                    "{mode:?} {status}"
                );
            }
        }
        assert_eq!(classify(DeliveryMode::Apply, Ok(504), SLOW_REJECTION), Disposition::InDoubt);
        assert_eq!(classify(DeliveryMode::Replicate, Ok(504), SLOW_REJECTION), Disposition::Outcome);
        assert_eq!(classify(DeliveryMode::Apply, Ok(500), SLOW_REJECTION), Disposition::Again(Counted::Yes));
        assert_eq!(
            classify(DeliveryMode::Apply, Ok(429), SLOW_REJECTION),
            Disposition::Again(Counted::No),
            "timeouts do not produce a 429"
        );
        assert_eq!(classify(DeliveryMode::Apply, Ok(200), SLOW_REJECTION), Disposition::Outcome);
    }
}
