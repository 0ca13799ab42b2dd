//! These cases pin protocol level 13. Add a level instead of changing one.

use std::collections::BTreeSet;

use http::{HeaderName, HeaderValue};
use proptest::{prop_assert_eq, proptest};

use super::*;
use crate::command::Request;

mod level_19;

const STORED: &str = r#"{"limit":8,"rules":[
    {"methods":["POST"],"pathPrefix":"/threads/search"},
    {"methods":["POST"],"pathPrefix":"/threads","key":{"segment":2}},
    {"methods":["POST"],"pathPrefix":"/mcp","key":{"header":"x-session"}},
    {"methods":["POST"],"pathPrefix":"/runs","key":{"json":"/config/id"}},
    {"methods":["POST"],"pathPrefix":"/v1/data/users","key":{"segment":4}},
    {"methods":["PATCH"],"pathPrefix":"/threads/*/tags","key":{"segment":4}},
    {"methods":["POST","DELETE"],"pathPrefix":"/"}]}"#;
const BODY: &str = r#"{"config": {"id": 7}}"#;

fn settings() -> Concurrency {
    serde_json::from_str(STORED).unwrap()
}

fn post(target: &str, headers: &[(&str, &str)], body: &str) -> Command {
    let headers = headers.iter().map(|&(name, value)| (name.to_owned(), value.to_owned().into())).collect();
    Command {
        request: Some(Request { method: "POST".into(), target: target.into(), headers }),
        content_type: Some("application/json; charset=UTF-8".into()),
        payload: body.to_owned().into(),
        ..Command::default()
    }
}

fn typed(content_type: &str, target: &str, body: &str) -> Command {
    Command { content_type: Some(content_type.into()), ..post(target, &[], body) }
}

#[test]
fn the_stored_form_is_stable() {
    assert_eq!(serde_json::to_string(&settings()).unwrap(), STORED.replace(['\n', ' '], ""));
    assert_eq!(Key::of("A"), Some(Key(0xca97_8112_ca1b_bdca)));
}

#[test]
fn spellings_of_a_value_share_a_key_that_other_values_do_not_have() {
    let groups: &[&[&str]] = &[
        &["a", "A", "%61", "%2541", " a\t", "\"a\"", "a.json", "a."],
        &["7", "07", "+7", "7.0", "7.9", "\"7.0\"", "70e-1", "0.7E+1", "0x7", "0b111", "0_7", "7.xml"],
        &["70", "7e1"],
        &["0", "-0", "0.0", "00000000-0000-0000-0000-000000000000"],
        &["9007199254740992", "9007199254740993"],
        &["a b", "a+b", "a%20b"],
        &["josé", "JOSÉ", "jose\u{301}", "jos%C3%A9", "jose"],
        &["straße", "STRASSE"],
        &["東京", "%E6%9D%B1%E4%BA%AC"],
        &[
            "0b3e4567-e89b-12d3-a456-426614174000",
            "0B3E4567E89B12D3A456426614174000",
            "{0b3e4567-e89b-12d3-a456-426614174000}",
            "urn:uuid:0b3e4567-e89b-12d3-a456-426614174000",
        ],
        &["00000000-0000-4000-8000-000000000001", "00000000000040008000000000000001"],
        &["00000000-0000-4000-8000-000000000002"],
        &["user:alice"],
        &["user:bob"],
    ];
    let mut seen = BTreeSet::new();
    for &group in groups {
        let key = Key::of(group[0]).unwrap();
        assert!(seen.insert(key) && group.iter().all(|value| Key::of(value) == Some(key)), "{group:?}");
    }
}

#[test]
fn a_value_with_unknown_spellings_has_no_key() {
    let long = "a".repeat(1025);
    for value in
        ["", " ", "-", "a\0b", "%ff", "a/../b", "７", "٧", "ſ", "a\u{a0}", "%25252525252561", long.as_str()]
    {
        assert_eq!(Key::of(value), None, "{value:?}");
    }
}

#[test]
fn a_value_has_the_same_key_in_a_segment_a_header_and_a_body() {
    for command in [
        post("/threads/7", &[], ""),
        post("/threads/%37/runs/?next=/a/../b", &[("content-encoding", "gzip")], ""),
        typed("application/x-www-form-urlencoded", "/threads/7", "a=b"),
        post("/v1/data/users/7/roles/0", &[], ""),
        post("/mcp", &[("x-session", "07")], ""),
        post("/runs", &[], BODY),
        typed("application/merge-patch+json", "/runs", r#"{"config": {"\u0069d": "\u0037"}}"#),
    ] {
        assert_eq!(settings().key_of(&command), Key::of("7"), "{command:?}");
    }
}

#[test]
fn an_ambiguous_path_has_no_key_for_writes_or_reads() {
    for target in [
        "/threads",
        "/threads/",
        "/threads//7",
        "/threads/7%2F8",
        "/threads/7%252f8",
        "/threads/7\\8",
        "/threads/7/../8",
        "/threads/7/%2e%2e/8",
        "/threads/./7",
        "/threads/7;v=1",
        "/threads/7%3Fa",
        "/threads/7%00",
        "/threads/7:cancel",
        "/threads/7?%5Fmethod=DELETE",
        "/Threads/7",
        "/threads.json/7",
        "/threads/search",
        "/threads/SEARCH",
        "/threads/%73earch",
        "/threads/search.json",
        "/v1/data/users",
        "/v1/data/authz/allow",
    ] {
        assert_eq!(settings().key_of(&post(target, &[], "")), None, "{target}");
        assert_eq!(settings().key_of_read(target, &HeaderMap::new()), None, "{target}");
    }
}

#[test]
fn an_ambiguous_method_header_or_body_has_no_key() {
    let mut delete = post("/threads/7", &[], "");
    delete.request.as_mut().unwrap().method = "DELETE".into();
    for command in [
        delete,
        post("/threads/7", &[("x_http_method_override", "DELETE")], ""),
        typed("application/x-www-form-urlencoded", "/threads/7", "a=b&%5Fmethod=DELETE"),
        post("/mcp", &[], ""),
        post("/mcp", &[("x-session", "7"), ("x-session", "8")], ""),
        post("/mcp", &[("x-session", "7"), ("x_session", "8")], ""),
        post("/mcp", &[("x_session", "7")], ""),
        post("/mcp", &[("x-session", "7, 8")], ""),
        post("/runs", &[("content-encoding", "gzip")], BODY),
        post("/runs?config%5Bid%5D=8", &[], BODY),
        typed("text/plain", "/runs", BODY),
        typed("application/json; charset=utf-7", "/runs", BODY),
        post("/runs", &[], &BODY.repeat(2)),
        post("/runs", &[], r#"{"config": {"id": 7, "ID": 8}}"#),
        post("/runs", &[], r#"{"config": {"id": 7}, "config": {"id": 8}}"#),
        post("/runs", &[], r#"{"config": {"id": [7]}}"#),
        post("/runs", &[], r#"{"config": {"id": true}}"#),
        post("/runs", &[], r#"{"config": {"id": null}}"#),
    ] {
        assert_eq!(settings().key_of(&command), None, "{command:?}");
    }
}

#[test]
fn a_read_has_the_key_of_the_writes_to_its_path_if_they_agree() {
    let mut headers = HeaderMap::new();
    headers.insert(HeaderName::from_static("x-session"), HeaderValue::from_static("7"));
    let read = |target| settings().key_of_read(target, &headers);
    assert_eq!(["/threads/7/state?a=b", "/mcp", "/v1/data/users/7"].map(read), [Key::of("7"); 3]);
    assert_eq!(["/threads/7/tags/red", "/runs", "/other"].map(read), [None; 3]);
}

#[test]
fn only_a_class_without_rules_uses_the_partition_key() {
    let binary = Command { extensions: [(PARTITION_KEY.into(), "7".into())].into(), ..Command::default() };
    let structured = typed("application/cloudevents+json", "/", r#"{"partitionkey": "7"}"#);
    for command in [binary, structured, post("/other", &[("ce-partitionkey", "%37")], "")] {
        assert_eq!(Concurrency::new(8).key_of(&command), Key::of("7"), "{command:?}");
        assert_eq!(settings().key_of(&command), None, "{command:?}");
    }
    assert_eq!(Concurrency::new(8).key_of(&post("/threads/7", &[], "")), None);
}

proptest! {
    #[test]
    fn encoding_case_and_padding_never_change_a_key(value in "[ -$&-~é東]{0,40}") {
        let upper = value.to_uppercase();
        let encoded = percent_encoding::utf8_percent_encode(&upper, percent_encoding::NON_ALPHANUMERIC);
        let padded = format!(" {encoded} ");
        prop_assert_eq!(Key::of(&padded), Key::of(&value));
    }
}
