//! Extracts what a bucket or a token service said from the client's error.
//!
//! The whole error has timings and request IDs, and each change to it would cause a status write.

use decree_wire::shown::truncate;

const MAX_CHARACTERS: usize = 400;
const ENTITIES: [(&str, &str); 7] = [
    ("&quot;", "\""),
    ("&#34;", "\""),
    ("&apos;", "'"),
    ("&#39;", "'"),
    ("&lt;", "<"),
    ("&gt;", ">"),
    ("&amp;", "&"),
];

/// The error code in the response's XML, such as `AccessDenied`.
pub(super) fn code(error: &object_store::Error) -> Option<String> {
    element(&error.to_string(), "Code").map(str::to_owned)
}

/// Whether the object does not exist, although its bucket does.
pub(super) fn is_missing(error: &object_store::Error) -> bool {
    matches!(error, object_store::Error::NotFound { .. })
        && !matches!(code(error).as_deref(), Some("NoSuchBucket" | "ContainerNotFound" | "ResourceNotFound"))
}

/// Whether S3 or Azure refused a read because of the object's storage class.
pub(super) fn is_archived(error: &object_store::Error) -> bool {
    matches!(code(error).as_deref(), Some("InvalidObjectState" | "BlobArchived"))
}

/// The server's code and message, or else the root cause.
pub(crate) fn cause(error: &object_store::Error) -> String {
    let text = error.to_string();
    let cause = from_xml(&text).or_else(|| from_oauth(&text)).unwrap_or_else(|| {
        let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
        causes.last().map(ToString::to_string).unwrap_or_default()
    });
    cause
        .chars()
        .map(|character| if character.is_control() { ' ' } else { character })
        .take(MAX_CHARACTERS)
        .collect()
}

fn from_xml(text: &str) -> Option<String> {
    let code = truncate(element(text, "Code")?);
    // Google names the missing permission only in the details. Azure's further lines have the request's ID and time.
    let message =
        element(text, "Details").or(element(text, "Message")).and_then(|message| message.lines().next());
    let mut message = message.unwrap_or_default().trim().trim_end_matches('.').to_owned();
    for (entity, character) in ENTITIES {
        message = message.replace(entity, character);
    }
    Some(if message.is_empty() { code.to_string() } else { format!("{code} ({message})") })
}

fn element<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    Some(rest.split_once(&format!("</{name}>"))?.0)
}

/// The error response of RFC 6749, section 5.2.
fn from_oauth(text: &str) -> Option<String> {
    let mut values =
        serde_json::Deserializer::from_str(&text[text.find('{')?..]).into_iter::<serde_json::Value>();
    let body = values.next()?.ok()?;
    let code = truncate(body["error"].as_str()?);
    let description = body["error_description"].as_str().unwrap_or("no description");
    // Microsoft Entra appends a trace ID, a correlation ID and the time.
    let description = description.split("Trace ID").next()?.trim().trim_end_matches('.');
    Some(format!("{code} ({description})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn not_found(body: &str) -> object_store::Error {
        object_store::Error::NotFound { path: "a".into(), source: format!("failed in 13ms: {body}").into() }
    }

    #[test]
    fn a_refusal_has_the_servers_message_without_what_changes_between_requests() {
        for (body, expected) in [
            (
                "<Error><Code>InvalidRequest</Code><Message>Send &quot;Content-MD5&quot;.</Message><RequestId>7</RequestId>",
                "InvalidRequest (Send \"Content-MD5\")",
            ),
            (
                "<Code>AuthorizationPermissionMismatch</Code><Message>Not permitted.\nRequestId:7\nTime:now</Message>",
                "AuthorizationPermissionMismatch (Not permitted)",
            ),
            (
                "<Code>AccessDenied</Code><Message>Denied.</Message><Details>x lacks storage.objects.list.</Details>",
                "AccessDenied (x lacks storage.objects.list)",
            ),
            ("<Code>SlowDown</Code><Message></Message>", "SlowDown"),
            (
                r#"{"error":"invalid_client","error_description":"AADSTS700213: No match.\r\nTrace ID: 7"}"#,
                "invalid_client (AADSTS700213: No match)",
            ),
            ("a\nb", "failed in 13ms: a b"),
        ] {
            assert_eq!(cause(&not_found(body)), expected);
        }
        let long = format!("<Code>A</Code><Message>{}</Message>", "é".repeat(9000));
        assert_eq!(cause(&not_found(&long)).chars().count(), MAX_CHARACTERS);
    }

    #[test]
    fn a_missing_bucket_is_not_a_missing_object() {
        let missing =
            |code: &str| is_missing(&not_found(&format!("<Code>{code}</Code><Message>m</Message>")));
        assert!(missing("NoSuchKey") && missing("BlobNotFound") && is_missing(&not_found("")));
        assert!(!missing("NoSuchBucket") && !missing("ContainerNotFound") && !missing("ResourceNotFound"));
    }
}
