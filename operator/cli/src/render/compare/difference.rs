//! Locates the differences between responses: in the status, a header, a JSON field or the body. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use decree_sidecar::mask;
use decree_wire::json_order;
pub(crate) use decree_wire::shown::with_wildcards;
use serde_json::Value;

use super::json::Json;
use super::response::Response;

/// Further differing fields are not looked for.
const MAX_FIELDS: usize = 1000;
/// Parts of the names of headers that differ between healthy copies, or only because the body does.
const NOISY_HEADERS: &str = "allow cache connection content-length correlation date decree- duration elapsed etag \
    expires keep-alive latency limit modified policy request retry server span time timing took trace transfer vary via";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    Status,
    /// By its JSON pointer. In an event stream or JSON Lines, the pointer is within one line.
    Field(String),
    /// The body, where no field explains the difference.
    Body,
    /// The bodies are equal as JSON, but a number or a string is written differently.
    Layout,
    /// A header whose value clients send back, so that every copy must know it.
    Header(String),
    OtherHeader(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Difference {
    pub(crate) place: Place,
    /// One for each response. Credentials in headers and fields are hidden.
    pub(crate) values: Vec<String>,
}

impl Place {
    /// The same place in any response of this shape: indexes and IDs in a pointer become `*`.
    pub(crate) fn generalized(&self) -> Self {
        match self {
            Self::Field(pointer) => Self::Field(with_wildcards(pointer)),
            other => other.clone(),
        }
    }

    /// Whether `other` is this place or a part of it.
    pub(crate) fn contains(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Status, _) | (Self::Body, Self::Field(_) | Self::Layout) => true,
            (Self::Field(outer), Self::Field(inner)) => format!("{inner}/").starts_with(&format!("{outer}/")),
            _ => self == other,
        }
    }

    pub(crate) fn is_header(&self) -> bool {
        matches!(self, Self::Header(_) | Self::OtherHeader(_))
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status => f.write_str("the status"),
            Self::Field(pointer) => write!(f, "field {pointer}"),
            Self::Body => f.write_str("the body"),
            Self::Layout => f.write_str("the notation of a value"),
            Self::Header(name) | Self::OtherHeader(name) => write!(f, "header {name}"),
        }
    }
}

/// If the statuses differ, that is the only difference.
pub(crate) fn between(responses: &[Response]) -> Vec<Difference> {
    let statuses = responses.iter().map(|response| response.status.to_string()).collect();
    if let Some(status) = difference(Place::Status, statuses) {
        return vec![status];
    }
    let names: BTreeSet<_> =
        responses.iter().flat_map(|response| &response.headers).map(|(name, _)| name).collect();
    let mut found = in_bodies(responses);
    found.extend(names.into_iter().filter_map(|name| in_header(name, responses)));
    found
}

fn difference(place: Place, values: Vec<String>) -> Option<Difference> {
    (!all_equal(&values)).then_some(Difference { place, values })
}

fn all_equal<T: PartialEq>(items: impl IntoIterator<Item = T>) -> bool {
    let mut items = items.into_iter();
    items.next().is_none_or(|first| items.all(|item| item == first))
}

fn in_header(name: &str, responses: &[Response]) -> Option<Difference> {
    if name == "age" || NOISY_HEADERS.split(' ').any(|word| name.contains(word)) {
        return None;
    }
    let is_location = name.ends_with("location");
    let value = |response: &Response| {
        let value = response.header(name).unwrap_or_else(|| "(none)".into());
        // Each copy has its own port.
        let url = if is_location { value.parse::<http::Uri>().ok() } else { None };
        url.and_then(|url| Some(url.path_and_query()?.to_string())).unwrap_or(value)
    };
    let place = if is_location || mask::is_credential(name) { Place::Header } else { Place::OtherHeader };
    difference(place(name.into()), responses.iter().map(value).collect())
}

fn in_bodies(responses: &[Response]) -> Vec<Difference> {
    if all_equal(responses.iter().map(|response| (&response.data, response.omitted_bytes))) {
        return Vec::new();
    }
    let sorted: Option<Vec<_>> =
        responses.iter().map(|response| json_order::sorted(response.data.as_bytes())).collect();
    if sorted.is_some_and(all_equal) {
        return Vec::new();
    }
    let (documents, texts): (Vec<_>, Vec<_>) = responses.iter().map(|response| parse(&response.data)).unzip();
    let mut found = Vec::new();
    if all_equal(documents.iter().map(Vec::len)) {
        for index in 0..documents[0].len() {
            in_values("", &documents.iter().map(|document| &document[index]).collect::<Vec<_>>(), &mut found);
        }
    }
    if found.is_empty() {
        let is_json = !documents[0].is_empty() && all_equal(&documents) && all_equal(texts);
        let place = if is_json { Place::Layout } else { Place::Body };
        found.push(Difference { place, values: responses.iter().map(Response::body).collect() });
    }
    found
}

/// The JSON documents in a body, as `digestIgnore` finds them, and its other lines.
fn parse(body: &str) -> (Vec<Json<'_>>, Vec<&str>) {
    if let Some(document) = Json::parse(body) {
        return (vec![document], Vec::new());
    }
    let mut documents = Vec::new();
    let mut texts = Vec::new();
    for line in body.lines() {
        match Json::parse(line.strip_prefix("data:").unwrap_or(line)) {
            Some(document) => documents.push(document),
            None => texts.push(line),
        }
    }
    (documents, texts)
}

/// Descends as long as the values have the same members or the same length.
fn in_values(pointer: &str, values: &[&Json<'_>], found: &mut Vec<Difference>) {
    if found.len() >= MAX_FIELDS || all_equal(values) {
        return;
    }
    let objects: Option<Vec<_>> = values.iter().map(|value| value.as_object()).collect();
    let arrays: Option<Vec<_>> = values.iter().map(|value| value.as_array()).collect();
    let names = |object: &&BTreeMap<String, Json<'_>>| object.keys().cloned().collect::<BTreeSet<_>>();
    if let Some(objects) = objects.filter(|objects| all_equal(objects.iter().map(names))) {
        for name in objects[0].keys() {
            let pointer = format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1"));
            in_values(&pointer, &objects.iter().map(|object| &object[name]).collect::<Vec<_>>(), found);
        }
    } else if let Some(arrays) = arrays.filter(|arrays| all_equal(arrays.iter().map(|array| array.len()))) {
        for index in 0..arrays[0].len() {
            let items: Vec<_> = arrays.iter().map(|array| &array[index]).collect();
            in_values(&format!("{pointer}/{index}"), &items, found);
        }
    } else {
        let show = |value: &&Json<'_>| match value {
            Json::Other(Value::String(text)) if mask::is_credential(pointer) => mask::hide(text),
            Json::Array(_) | Json::Object(_) if mask::is_credential(pointer) => mask::hide(&value.text()),
            _ => value.text(),
        };
        let place = if pointer.is_empty() { Place::Body } else { Place::Field(pointer.into()) };
        found.push(Difference { place, values: values.iter().map(show).collect() });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(responses: &[Response]) -> Vec<String> {
        between(responses)
            .iter()
            .map(|found| format!("{}: {}", found.place, found.values.join(" | ")))
            .collect()
    }

    fn in_bodies(bodies: [&str; 2], ignored: &[String]) -> Vec<String> {
        describe(&bodies.map(|body| Response { data: body.into(), ..Response::default() }.without(ignored)))
    }

    #[test]
    fn fields_are_named_by_pointer_unless_they_are_ignored() {
        let bodies =
            [r#"{"a/b":[{"id":1}],"ms":1,"n":[1],"same":0}"#, r#"{"a/b":[{"id":2}],"ms":2,"n":[],"same":0}"#];
        assert_eq!(in_bodies(bodies, &["/ms".into()]), ["field /a~1b/0/id: 1 | 2", "field /n: [1] | []"]);
        assert_eq!(in_bodies([r#"{"ms":1}"#, r#"{"ms":2}"#], &["/ms".into()]), [""; 0]);
    }

    #[test]
    fn fields_are_found_in_an_event_stream() {
        let bodies =
            ["event: a\r\ndata: {\"id\": \"x\"}\r\n\r\n", "event: a\r\ndata: {\"id\": \"y\"}\r\n\r\n"];
        assert_eq!(in_bodies(bodies, &[]), [r#"field /id: "x" | "y""#]);
    }

    #[test]
    fn what_no_field_explains_is_a_difference_of_the_body() {
        assert_eq!(in_bodies(["<p>1", "<p>2"], &[]), ["the body: <p>1 | <p>2"]);
        assert!(in_bodies(["id: 1\ndata: {}", "id: 2\ndata: {}"], &[])[0].starts_with("the body"));
        assert!(in_bodies(["[1.0]", "[1.00]"], &[])[0].starts_with("the notation"));
    }

    #[test]
    fn the_order_of_fields_is_no_difference_but_that_of_items_is() {
        let bodies = [r#"{"a":[{"x":1,"y":2}],"b":2}"#, r#"{"b":2,"a":[{"y":2,"x":1}]}"#];
        assert_eq!(in_bodies(bodies, &[]), [""; 0]);
        let events = bodies.map(|body| format!("data: {body}\n\ndata: [DONE]\n\n"));
        assert_eq!(in_bodies([&events[0], &events[1]], &[]), [""; 0]);
        assert_eq!(in_bodies(["[1,2]", "[2,1]"], &[]), ["field /0: 1 | 2", "field /1: 2 | 1"]);
    }

    #[test]
    fn numbers_are_compared_and_shown_with_every_digit() {
        for [old, new] in [
            ["18446744073709551616", "18446744073709551617"],
            ["12345678.123456789012345678", "12345678.12345679"],
            ["1e400", "1e401"],
            ["1e-400", "0.0"],
            ["-0.5", "0.5"],
            ["1", "1.0"],
            ["[0.10000000000000000001]", "[]"],
        ] {
            let old_body = format!(r#" {{"ms": 1, "n": {old} , "same": 0.0150}}"#);
            let new_body = format!(r#"{{"ms": 2, "same": 15E-3, "n": {new}}}"#);
            assert_eq!(
                in_bodies([&old_body, &new_body], &["/ms".into()]),
                [format!("field /n: {old} | {new}")]
            );
        }
    }

    #[test]
    fn a_token_is_hidden() {
        let found = in_bodies([r#"{"token":"first"}"#, r#"{"token":"second"}"#], &[]);
        assert_eq!(found, [format!("field /token: {} | {}", mask::hide("first"), mask::hide("second"))]);
    }

    #[test]
    fn only_headers_that_clients_send_back_count_as_divergence() {
        let responses = [1, 2].map(|copy| {
            let names = [
                "date",
                "etag",
                "x-response-time",
                "x-request-id",
                "server-timing",
                "mcp-session-id",
                "x-pod",
            ];
            let mut headers = names.map(|name| (name.to_owned(), copy.to_string())).to_vec();
            headers.push(("location".into(), format!("http://127.0.0.1:{copy}/orders/7")));
            Response { headers, ..Response::default() }
        });
        let places: Vec<_> = between(&responses).into_iter().map(|found| found.place).collect();
        assert_eq!(places, [Place::Header("mcp-session-id".into()), Place::OtherHeader("x-pod".into())]);
    }

    #[test]
    fn indexes_and_ids_become_wildcards() {
        assert_eq!(with_wildcards("/v1/12/0b9e6c1e-53f7-4c0b/p99_latency_ms"), "/v1/*/*/p99_latency_ms");
    }
}
