//! Checks the name of a Kubernetes object.

/// Parses an object's name. It becomes part of paths and label selectors.
pub(crate) fn name(text: &str) -> Result<String, &'static str> {
    let is_name =
        !text.is_empty() && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
    is_name.then(|| text.to_owned()).ok_or("expected a name of lower-case letters, digits and hyphens")
}
