//! Maps Kafka client errors to log errors.

use decree_kafka::Error as Kafka;
use decree_wire::position::Position;

use crate::log::Error;

pub(super) fn error(error: Kafka) -> Error {
    let text = error.to_string();
    match error {
        Kafka::OutOfRange { asked: requested, low, high, .. } => out_of_range(requested, low, high, text),
        Kafka::Unreachable { .. }
        | Kafka::Timeout { .. }
        | Kafka::Unauthenticated { .. }
        | Kafka::Untrusted { .. }
        | Kafka::Unauthorized { .. }
        | Kafka::NotDelivered { .. }
        | Kafka::Failed { .. } => Error::Unreachable(text),
        Kafka::DeliveryUnknown { .. } => Error::Unknown(text),
        Kafka::QueueFull { .. } => Error::Full,
        Kafka::TooLarge { .. } => Error::TooLarge(text),
        Kafka::TopicMissing { .. } => Error::Missing(text),
        // Truncation is confirmed later, when the last entry is read again.
        Kafka::TopicReplaced { .. } | Kafka::Truncated { .. } => Error::Replaced(text),
        Kafka::TopicExists { .. }
        | Kafka::GroupInUse { .. }
        | Kafka::Fenced { .. }
        | Kafka::Unusable { .. }
        | Kafka::Invalid { .. } => Error::Invalid(text),
    }
}

/// Calls `report` for authentication, authorization and TLS errors, which need an administrator to fix.
pub(super) fn on_access_error(error: &Kafka, report: impl FnOnce(String)) {
    if matches!(error, Kafka::Unauthorized { .. } | Kafka::Unauthenticated { .. } | Kafka::Untrusted { .. }) {
        report(error.to_string());
    }
}

fn out_of_range(requested: i64, low: i64, high: i64, text: String) -> Error {
    let position = |offset: i64| Position(u64::try_from(offset).unwrap_or(0));
    if requested < low {
        Error::Trimmed { asked: position(requested), earliest: position(low) }
    } else if requested > high {
        Error::LostEnd { asked: position(requested), end: position(high) }
    } else {
        Error::Unreachable(text) // The offset exists now, so the broker that rejected it was lagging.
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_out_of_range_offset_maps_to_trimmed_unreachable_or_replaced() {
        let reason = |requested| {
            error(Kafka::OutOfRange { topic: "t".into(), asked: requested, low: 5, high: 9 })
                .reason()
                .to_owned()
        };
        assert_eq!(
            [reason(4), reason(5), reason(9), reason(10)],
            ["LogTrimmed", "LogUnreachable", "LogUnreachable", "LogReplaced"]
        );
    }
}
