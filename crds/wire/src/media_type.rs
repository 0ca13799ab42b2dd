//! The media types whose bodies can change what a request means.

/// The media type of one structured-mode CloudEvent in JSON.
pub(crate) const STRUCTURED: &str = "application/cloudevents+json";

/// Returns whether a content type is that of an HTML form, whose body can override the request's method.
pub fn is_form(content_type: &[u8]) -> bool {
    let starts_with = |media: &str| {
        content_type.get(..media.len()).is_some_and(|start| start.eq_ignore_ascii_case(media.as_bytes()))
    };
    starts_with("application/x-www-form-urlencoded") || starts_with("multipart/form-data")
}
