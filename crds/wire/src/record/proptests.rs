//! Boundary and property tests: any record decodes deterministically and without panicking.

#![allow(clippy::unwrap_used, clippy::panic)]

use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;

use super::*;

fn record_with(headers: Vec<(String, Option<Bytes>)>, value: Option<Bytes>) -> Record {
    Record { value, headers }
}

fn header(name: &str, value: impl Into<Bytes>) -> (String, Option<Bytes>) {
    (name.to_owned(), Some(value.into()))
}

fn void_reason(record: &Record) -> String {
    match decode(record) {
        Body::Void(reason) => reason,
        body => panic!("not void: {body:?}"),
    }
}

#[test]
fn null_and_empty_values_decode_as_empty_commands() {
    for value in [None, Some(Bytes::new())] {
        let Body::Command(command) = decode(&record_with(vec![header("ce_id", "1")], value)) else {
            panic!()
        };
        assert!(command.payload.is_empty());
    }
}

#[test]
fn a_record_is_valid_at_each_limit_and_void_above_it() {
    let large = |size| record_with(vec![], Some(Bytes::from(vec![0; size])));
    assert!(matches!(decode(&large(MAX_VALUE)), Body::Command(_)));
    assert!(void_reason(&large(MAX_VALUE + 1)).contains("16777216"));

    let foreign_headers =
        |n: usize| record_with((0..n).map(|n| header(&format!("x{n}"), "")).collect(), None);
    assert!(matches!(decode(&foreign_headers(MAX_HEADERS)), Body::Command(_)));
    assert!(void_reason(&foreign_headers(MAX_HEADERS + 1)).contains("4096"));

    let command_headers =
        |n: usize| record_with((0..n).map(|n| header(&format!("ce_x{n}"), "")).collect(), None);
    assert!(matches!(decode(&command_headers(MAX_OWN_HEADERS)), Body::Command(_)));
    assert!(void_reason(&command_headers(MAX_OWN_HEADERS + 1)).contains("256"));

    let long = |n: usize| record_with(vec![header("ce_x", "y".repeat(n))], None);
    assert!(matches!(decode(&long(MAX_OWN_HEADER_BYTES - 4)), Body::Command(_)));
    assert!(void_reason(&long(MAX_OWN_HEADER_BYTES - 3)).contains("24576"));

    let with_id = |n: usize| record_with(vec![header("ce_id", "y".repeat(n))], None);
    assert!(matches!(decode(&with_id(MAX_ID)), Body::Command(_)));
    assert!(void_reason(&with_id(MAX_ID + 1)).contains("1024"));
}

#[test]
fn reserved_headers_and_attributes_cannot_be_forged() {
    let request = |forged: &str| {
        let method = [header("ce_type", TYPE_HTTP), header("ce_decreemethod", "PUT")];
        let rest = [header("ce_decreetarget", "/"), header(forged, "9"), header("http_x-a", "1")];
        record_with(method.into_iter().chain(rest).collect(), None)
    };
    for forged in ["http_decree-position", "http_Decree-Seed", "http_decree-later"] {
        let Body::Command(command) = decode(&request(forged)) else { panic!("{forged}") };
        assert_eq!(command.request.unwrap().headers, [("x-a".to_owned(), Bytes::from_static(b"1"))]);
    }
    for reserved in ["ce_decreeposition", "ce_decreeseed", "ce_decree"] {
        assert!(
            void_reason(&record_with(vec![header(reserved, "1")], None)).contains("reserved"),
            "{reserved}"
        );
    }
}

#[test]
fn void_reasons_stay_short_for_long_headers() {
    let long = "é".repeat(10_000);
    let cases = ["ce_specversion", "ce_type", "ce_decreehead", "ce_decreeversion", "ce_decreeposition"];
    for name in cases {
        let text = if name == "ce_type" { format!("{TYPE_RESERVED}{long}") } else { long.clone() };
        assert!(void_reason(&record_with(vec![header(name, text)], None)).len() < 400, "{name}");
    }
    for name in [format!("ce_{long}"), format!("http_{long}"), "ce_".into(), "http_".into()] {
        assert!(void_reason(&record_with(vec![header(&name, "1")], None)).len() < 400);
    }
}

/// Generates valid, malformed and foreign header names.
fn any_name() -> impl Strategy<Value = String> {
    let known = [
        "ce_specversion",
        "ce_id",
        "ce_source",
        "ce_type",
        "ce_time",
        "ce_decreeversion",
        "ce_decreehead",
        "ce_decreemethod",
        "ce_decreetarget",
        "ce_region",
        "http_x-a",
        "http_host",
        "http_content-length",
        "content-type",
        "traceparent",
        "tracestate",
        "ce_",
        "http_",
        "",
        "\u{fffd}",
    ];
    let known = prop::sample::select(known.to_vec()).prop_map(str::to_owned);
    prop_oneof![4 => known, 1 => "(ce_|http_)?[a-zA-Z0-9_-]{0,12}", 1 => "\\PC{0,8}"]
}

fn any_value() -> impl Strategy<Value = Option<Bytes>> {
    let known = [
        "1.0",
        "0.3",
        "1",
        "-1",
        "+5",
        "18446744073709551615",
        "99999999999999999999",
        "PUT",
        "CONNECT",
        "/",
        "/v1/x?a=%20",
        "*",
        "//",
        "dev.decree.http",
        "dev.decree.command",
        "dev.decree.control.barrier",
        "dev.decree.control.settings",
        "dev.decree.control.later",
        "dev.decree.x",
        "a\nb",
        "é",
        " ",
    ];
    let known =
        prop::sample::select(known.to_vec()).prop_map(|text| Some(Bytes::from_static(text.as_bytes())));
    let random = option::of(vec(any::<u8>(), 0..12)).prop_map(|bytes| bytes.map(Bytes::from));
    prop_oneof![4 => known, 1 => random]
}

fn any_record() -> impl Strategy<Value = Record> {
    let value = option::of(vec(any::<u8>(), 0..32)).prop_map(|bytes| bytes.map(Bytes::from));
    (vec((any_name(), any_value()), 0..10), value).prop_map(|(headers, value)| Record { value, headers })
}

prop_compose! {
    fn any_request()(
        method in "[A-Z]{1,8}", target in "/[a-z0-9/%?&=.-]{0,20}",
        headers in vec(("x-[a-z]{1,6}", "[!-~]{0,8}"), 0..4),
    ) -> Request {
        let headers = headers.into_iter().map(|(name, value)| (name, Bytes::from(value))).collect();
        Request { method, target, headers }
    }
}

prop_compose! {
    fn any_command()(
        (id, source, kind, time) in (option::of("\\PC{1,20}"), option::of("\\PC{1,20}"), option::of("[a-c.]{0,9}"), option::of("\\PC{0,9}")),
        (content_type, traceparent, tracestate) in (option::of("[!-~]{0,12}"), option::of("[!-~]{0,12}"), option::of("[!-~]{0,12}")),
        version in option::of(any::<u32>()),
        head in option::of(any::<u64>().prop_map(Position)),
        extensions in btree_map("x[a-z0-9]{0,8}", "\\PC{0,9}", 0..4),
        request in option::of(any_request()),
        payload in vec(any::<u8>(), 0..64),
    ) -> Command {
        // A replicated request always has Decree's reserved type.
        let kind = if request.is_some() { None } else { kind };
        Command {
            id, source, kind, time, content_type, version, traceparent, tracestate, head, extensions, request,
            payload: payload.into(),
        }
    }
}

proptest! {
    #[test]
    fn decoding_any_record_is_deterministic(record in any_record()) {
        prop_assert_eq!(decode(&record), decode(&record));
    }

    #[test]
    fn any_command_round_trips_through_a_record(command in any_command()) {
        let record = encode_command(&command);
        prop_assert_eq!(check_limits(&record), Ok(()));
        prop_assert_eq!(decode(&record), Body::Command(command));
    }

    #[test]
    fn any_decoded_record_survives_encoding_and_decoding_again(record in any_record()) {
        match decode(&record) {
            Body::Command(command) => {
                prop_assert_eq!(decode(&encode_command(&command)), Body::Command(command));
            }
            Body::Control(Control::Unknown { .. }) | Body::Void(_) => {}
            Body::Control(control) => {
                let written = encode_control(&control).unwrap();
                prop_assert_eq!(decode(&written), Body::Control(control));
            }
        }
    }
}
