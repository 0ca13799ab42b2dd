//! Removes the comments of an event stream, so that keep-alives do not count as a difference. A server sends those
//! after some seconds of silence, which a replay does not have. Every replica must produce the same bytes, so changing
//! this needs a new protocol level.

/// Whether a `Content-Type` is that of server-sent events.
pub fn is_event_stream(content_type: &[u8]) -> bool {
    let media = content_type.split(|byte| *byte == b';').next().unwrap_or_default();
    media.trim_ascii().eq_ignore_ascii_case(b"text/event-stream")
}

/// Returns `body` without the lines that a client ignores: comments, and blank lines that end no event.
pub fn without_comments(mut body: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(body.len());
    let mut is_in_event = false;
    while !body.is_empty() {
        let (line, rest) = body.split_at(line_length(body));
        body = rest;
        match line.first() {
            Some(b':') => {}
            Some(b'\r' | b'\n') if !is_in_event => {}
            first => {
                is_in_event = !matches!(first, Some(b'\r' | b'\n'));
                out.extend_from_slice(line);
            }
        }
    }
    out
}

/// The length of the first line, with its CR, LF or CRLF.
fn line_length(text: &[u8]) -> usize {
    match text.iter().position(|byte| matches!(byte, b'\r' | b'\n')) {
        Some(end) if text[end..].starts_with(b"\r\n") => end + 2,
        Some(end) => end + 1,
        None => text.len(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_their_blank_lines_are_removed_with_any_line_ending() {
        let plain = "event: a\ndata: :1\n\ndata: 2\n\n";
        let commented = ": hello\n\nevent: a\n: within\ndata: :1\n\n: ping\n\n:\n\n\ndata: 2\n\n: end";
        for ending in ["\n", "\r\n", "\r"] {
            let expected = plain.replace('\n', ending).into_bytes();
            assert_eq!(without_comments(commented.replace('\n', ending).as_bytes()), expected);
            assert_eq!(without_comments(&expected), expected);
        }
    }

    #[test]
    fn the_blank_line_after_a_comment_still_ends_an_open_event() {
        assert_eq!(without_comments(b"data: 1\n: ping\n\ndata: 2"), b"data: 1\n\ndata: 2");
    }

    #[test]
    fn the_type_may_have_parameters_and_any_case() {
        let types =
            ["text/event-stream", "Text/Event-Stream ; charset=utf-8", "text/plain", "text/event-streams"];
        assert_eq!(types.map(|value| is_event_stream(value.as_bytes())), [true, true, false, false]);
    }
}
