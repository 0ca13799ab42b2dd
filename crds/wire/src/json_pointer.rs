//! JSON pointers (RFC 6901) into a client's body, and the member names that an application's parser may confuse.

/// The unescaped segments of a JSON pointer.
pub fn segments(pointer: &str) -> impl Iterator<Item = String> {
    pointer.split('/').skip(1).map(|segment| segment.replace("~1", "/").replace("~0", "~"))
}

/// A member's name as the most lenient parsers compare it. Go ignores case, and takes `ſ` for `s`. Some C libraries
/// stop at a NUL.
#[must_use]
pub fn fold(name: &str) -> String {
    name.split('\0').next().unwrap_or_default().to_uppercase().to_lowercase()
}
