//! Classifies the result of a delivery as final, retryable or in doubt. No I/O.

use std::time::Duration;

use super::End;

/// A rejection that takes this long may come from a timeout, with the application still processing the
/// command.
const AT_ONCE: Duration = Duration::from_secs(1);

/// How commands reach the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// Each command is POSTed to a dedicated endpoint. A 5xx response means "not applied".
    Apply,
    /// Requests are replayed verbatim. A 5xx response is an ordinary outcome.
    Replicate,
}

/// What the replica does with the result of a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meaning {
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

/// Classifies `end`, a response status or a transport error, for a delivery that lasted `took`.
#[must_use]
pub fn meaning(way: Way, end: Result<u16, &End>, took: Duration) -> Meaning {
    match (way, end) {
        (_, Ok(408 | 503)) | (Way::Apply, Ok(504)) if took >= AT_ONCE => Meaning::InDoubt,
        (_, Err(End::NotConnected(_)) | Ok(408 | 429)) => Meaning::Again(Counted::No),
        (_, Ok(503)) => Meaning::Again(Counted::UnlessUnwell),
        (Way::Apply, Ok(500..=599)) => Meaning::Again(Counted::Yes),
        (Way::Apply | Way::Replicate, Ok(_)) => Meaning::Outcome,
        (_, Err(End::Lost(_))) => Meaning::InDoubt,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table() {
        use Counted::{No, UnlessUnwell, Yes};
        use Meaning::{Again, InDoubt, Outcome};
        let (gone, lost) = (End::NotConnected(String::new()), End::Lost(String::new()));
        let table: [(Result<u16, &End>, Meaning, Meaning); 14] = [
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
            (Err(&gone), Again(No), Again(No)),
            (Err(&lost), InDoubt, InDoubt),
        ];
        for (end, apply, replicate) in table {
            let took = AT_ONCE - Duration::from_millis(1);
            assert_eq!(meaning(Way::Apply, end, took), apply, "apply {end:?}");
            assert_eq!(meaning(Way::Replicate, end, took), replicate, "replicate {end:?}");
        }
    }

    #[test]
    fn a_refusal_is_believed_only_if_it_comes_at_once() {
        for status in [408, 503] {
            for way in [Way::Apply, Way::Replicate] {
                assert_eq!(meaning(way, Ok(status), AT_ONCE), Meaning::InDoubt, "{way:?} {status}");
            }
        }
        assert_eq!(meaning(Way::Apply, Ok(504), AT_ONCE), Meaning::InDoubt);
        assert_eq!(meaning(Way::Replicate, Ok(504), AT_ONCE), Meaning::Outcome);
        assert_eq!(meaning(Way::Apply, Ok(500), AT_ONCE), Meaning::Again(Counted::Yes));
        assert_eq!(
            meaning(Way::Apply, Ok(429), AT_ONCE),
            Meaning::Again(Counted::No),
            "timeouts do not produce a 429"
        );
        assert_eq!(meaning(Way::Apply, Ok(200), AT_ONCE), Meaning::Outcome);
    }
}
