//! Fuzzes the decoding of Kafka records and control entries, and the delivery headers that are built from them.
//!
//! An input is the record's value followed by its headers. Separators are used instead of length prefixes, so that
//! a mutation can resize a field.

use std::hint::black_box;

use bytes::Bytes;
use decree_sidecar::fuzz;
use decree_wire::attributes::{TYPE_SUBSCRIPTION, header};
use decree_wire::command::Command;
use decree_wire::control::Control;
use decree_wire::delivery::{Place, apply_headers, replicate_headers};
use decree_wire::entry::{Body, Entry};
use decree_wire::position::{Incarnation, Position};
use decree_wire::record::{self, Record};
use decree_wire::settings::BASE_LEVEL;
use decree_wire::subscription::Subscription;
use xxhash_rust::xxh3::xxh3_64;

use crate::samples;
use crate::target::{Format, Target};

/// The `kafka_record` target.
pub const TARGET: Target = Target {
    name: "kafka_record",
    formats: &[
        Format { name: "record", check, seeds: || samples::records().iter().map(to_input).collect() },
        Format { name: "subscription", check: check_subscription, seeds: || vec![subscription_record()] },
    ],
};

// Neither separator occurs in UTF-8.
const BEFORE_NAME: u8 = 0xff;
const BEFORE_VALUE: u8 = 0xfe;
/// Reasons appear in statuses and heartbeats, so they must not grow with the record.
const MAX_REASON_BYTES: usize = 1024;

fn check(input: &[u8]) -> bool {
    let mut body = record::decode(&from_input(input));
    match &body {
        Body::Void(reason) | Body::Control(Control::Unknown { reason, .. }) => {
            assert!(reason.len() <= MAX_REASON_BYTES, "the reason is too long: {reason}");
            return false;
        }
        Body::Control(control) => {
            let encoded = record::encode_control(control).expect("encode the control entry");
            assert_eq!(record::decode(&encoded), body);
        }
        Body::Command(command) => {
            check_delivery(command, xxh3_64(input));
            // The encoder adds default attributes, which can take a record over the limits.
            let encoded = record::encode_command(command);
            if record::check_limits(&encoded).is_ok() {
                assert_eq!(record::decode(&encoded), body);
            }
        }
    }
    record::restrict_to_level(&mut body, BASE_LEVEL);
    true
}

/// Here the input is only the value.
fn check_subscription(input: &[u8]) -> bool {
    let mut settings = samples::settings();
    let subscription =
        Subscription { class: Some("other".into()), path: Some("/events".into()), ..Subscription::default() };
    settings
        .classes
        .entry("app".into())
        .or_default()
        .extensions
        .subscriptions
        .insert("s".into(), subscription);
    let record = Command {
        kind: Some(TYPE_SUBSCRIPTION.into()),
        payload: input.to_vec().into(),
        ..Command::default()
    };
    let entries = [(0, Body::Control(Control::Settings(settings))), (2, Body::Command(record))]
        .map(|(position, body)| Entry { position: Position(position), log_time: 0, body });
    fuzz::subscription_command(&entries).inspect(|command| check_delivery(command, xxh3_64(input))).is_some()
}

/// A record of format 1 that appends the event of the command at position 1.
fn subscription_record() -> Vec<u8> {
    let cursor = |cause: u64| (cause, 0_u32);
    let headers =
        vec![("ce_id", "1"), ("ce_source", "/app"), ("ce_type", "paid"), ("content-type", "text/plain")];
    let append = (cursor(0), cursor(2), 0_u64, vec![(cursor(1), 1_u32, headers, "data")]);
    postcard::to_stdvec(&(1_u8, "s", "app-0", 0_u32, append)).expect("encode the record")
}

/// Asserts that a record can neither suppress nor add to the headers that Decree sets.
fn check_delivery(command: &Command, random: u64) {
    let incarnation = Incarnation("log".into());
    let position = Position(random);
    // The shift spreads the times over every magnitude.
    let place =
        Place { incarnation: &incarnation, position, log_time: random.cast_signed() >> (random % 64) };
    let identity = command.identity(&samples::engine(), &incarnation, position);
    black_box((command.fingerprint(), command.sampled_trace_id()));
    for headers in [apply_headers(command, &identity, place), replicate_headers(command, &identity, place)] {
        for name in ["ce-id", "ce-source", header::POSITION, header::TIME, header::SEED, header::VERSION] {
            assert_eq!(headers.get_all(name).iter().count(), 1, "{name} in {headers:?}");
        }
        assert_eq!(headers[header::POSITION], position.to_string());
    }
}

fn from_input(input: &[u8]) -> Record {
    let mut fields = input.split(|byte| *byte == BEFORE_NAME);
    let value = fields.next().filter(|value| !value.is_empty()).map(Bytes::copy_from_slice);
    let headers = fields.map(|field| {
        let mut halves = field.splitn(2, |byte| *byte == BEFORE_VALUE);
        let name = String::from_utf8_lossy(halves.next().unwrap_or_default()).into_owned();
        (name, halves.next().map(Bytes::copy_from_slice))
    });
    Record { value, headers: headers.collect() }
}

fn to_input(record: &Record) -> Vec<u8> {
    let mut input = record.value.clone().unwrap_or_default().to_vec();
    for (name, value) in &record.headers {
        input.push(BEFORE_NAME);
        input.extend(name.as_bytes());
        if let Some(value) = value {
            input.push(BEFORE_VALUE);
            input.extend(value);
        }
    }
    input
}

#[cfg(test)]
mod tests {
    #[test]
    fn seeds_decode_and_their_truncations_do_not_panic() {
        super::TARGET.check_seeds(1);
    }
}
