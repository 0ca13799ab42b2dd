//! Decodes the response to a batch: a JSON array with one outcome for each command.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::HeaderValue;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::response::BODY_LIMIT;
use crate::app::Outcome;
use crate::util::is_json;

/// One outcome. Its body has the same members as the data of a CloudEvent.
#[derive(Deserialize)]
struct Item<'a> {
    status: u16,
    datacontenttype: Option<String>,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    data_base64: Option<String>,
}

/// # Errors
/// What is wrong with the response.
pub(super) fn decode(response: &Outcome) -> Result<Vec<Outcome>, String> {
    if response.omitted.is_some() {
        return Err(format!("it is larger than {BODY_LIMIT} bytes"));
    }
    let items: Vec<Item<'_>> = serde_json::from_slice(&response.body)
        .map_err(|error| format!(r#"expected an array such as [{{"status": 200}}] ({error})"#))?;
    let outcome = |(index, item)| outcome(item).map_err(|why| format!("outcome {index}: {why}"));
    items.into_iter().enumerate().map(outcome).collect()
}

fn outcome(Item { status, datacontenttype, data, data_base64 }: Item<'_>) -> Result<Outcome, &'static str> {
    if !(200..600).contains(&status) {
        return Err("status must be between 200 and 599");
    }
    // Bodies are copied, so that a retained outcome does not keep the whole response in memory.
    let body: Vec<u8> = match (data, data_base64) {
        (Some(_), Some(_)) => return Err("it has both data and data_base64"),
        (Some(json), None) if datacontenttype.as_deref().is_none_or(is_json) => json.get().into(),
        (Some(text), None) => serde_json::from_str::<String>(text.get())
            .map_err(|_| "data must be a string unless datacontenttype is JSON")?
            .into(),
        (None, Some(encoded)) => BASE64_STANDARD.decode(encoded).map_err(|_| "data_base64 is not Base64")?,
        (None, None) => Vec::new(),
    };
    let content_type = match datacontenttype {
        Some(media) if HeaderValue::from_str(&media).is_err() => return Err("datacontenttype is invalid"),
        Some(media) => Some(Bytes::from(media)),
        None => data.map(|_| Bytes::from_static(b"application/json")),
    };
    let headers = content_type.map(|media| ("content-type".to_owned(), media)).into_iter().collect();
    Ok(Outcome { status, headers, body: body.into(), omitted: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(body: &'static str) -> Result<Vec<Outcome>, String> {
        decode(&Outcome { status: 200, headers: vec![], body: body.into(), omitted: None })
    }

    #[test]
    fn an_outcome_body_is_decoded_from_raw_json_text_or_base64() {
        let outcomes = decoded(
            r#"[{"status": 200, "data": {"b": 1.10, "a": 2} }, {"status": 204, "data": null, "id": "x"},
                {"status": 422, "datacontenttype": "text/plain", "data": "no\n"},
                {"status": 201, "data_base64": "/w=="}]"#,
        )
        .unwrap();
        let parts: Vec<_> = outcomes
            .iter()
            .map(|o| (o.status, o.headers.first().map(|(_, value)| &value[..]), &o.body[..]))
            .collect();
        let expected = [
            (200, Some(&b"application/json"[..]), &br#"{"b": 1.10, "a": 2}"#[..]),
            (204, None, &b""[..]),
            (422, Some(&b"text/plain"[..]), &b"no\n"[..]),
            (201, None, &b"\xff"[..]),
        ];
        assert_eq!(parts, expected);
    }

    #[test]
    fn an_invalid_response_is_explained() {
        for (body, expected) in [
            ("", "expected an array"),
            (r#"{"status": 200}"#, "expected an array"),
            (r#"[{"data": 1}]"#, "missing field `status`"),
            (r#"[{"status": 200}, {"status": 101}]"#, "outcome 1: status"),
            (r#"[{"status": 200, "data": 1, "data_base64": ""}]"#, "both"),
            (r#"[{"status": 200, "data_base64": "!"}]"#, "not Base64"),
            (r#"[{"status": 200, "datacontenttype": "text/plain", "data": 1}]"#, "must be a string"),
            (r#"[{"status": 200, "datacontenttype": "a\r\nb: c"}]"#, "datacontenttype is invalid"),
        ] {
            let error = decoded(body).unwrap_err();
            assert!(error.contains(expected), "{body}: {error}");
        }
    }
}
