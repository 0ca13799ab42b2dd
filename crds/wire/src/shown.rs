//! Truncates untrusted text for messages, so that one record cannot fill a status or heartbeat.

/// Maximum number of characters kept.
const MAX_CHARS: usize = 80;

/// Returns `text`, or its beginning and total size if it is too long.
pub fn truncate(text: &str) -> String {
    match text.char_indices().nth(MAX_CHARS) {
        None => text.to_owned(),
        Some((end, _)) => format!("{}… ({} bytes)", &text[..end], text.len()),
    }
}

/// Replaces the segments of a path or a pointer that are numbers or IDs with `*`.
pub fn with_wildcards(path: &str) -> String {
    let varies = |segment: &str| {
        let digits = segment.bytes().filter(u8::is_ascii_digit).count();
        digits > 0 && digits == segment.len() || digits >= 3 && segment.len() >= 12
    };
    path.split('/').map(|segment| if varies(segment) { "*" } else { segment }).collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_text_is_truncated_at_a_character_boundary() {
        assert_eq!(truncate("short"), "short");
        let long = truncate(&"é".repeat(1000));
        assert_eq!(long, format!("{}… (2000 bytes)", "é".repeat(80)));
    }
}
