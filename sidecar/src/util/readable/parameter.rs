//! Reads a parameter of `Content-Type` or `Content-Disposition`. It tolerates the stray spaces and semicolons that
//! servers do.

/// The value of the parameter `name`, without its quotes.
pub(super) fn parameter(header: &str, name: &str) -> Option<String> {
    let (_, mut rest) = header.split_once(';')?;
    loop {
        let (before, after) = rest.split_once('=')?;
        let (value, remainder) = value(after.trim_start());
        if before.rsplit(';').next()?.trim().eq_ignore_ascii_case(name) {
            return Some(value);
        }
        rest = remainder;
    }
}

/// The value at the start of `text`, and what follows it.
fn value(text: &str) -> (String, &str) {
    let Some(quoted) = text.strip_prefix('"') else {
        let (value, rest) = text.split_once(';').unwrap_or((text, ""));
        return (value.trim_end().to_owned(), rest);
    };
    // Only a quote is unescaped, because browsers send the backslashes of a file name as they are.
    let end = quoted.match_indices('"').map(|(at, _)| at).find(|at| !quoted[..*at].ends_with('\\'));
    let (value, rest) = quoted.split_at(end.unwrap_or(quoted.len()));
    (value.replace("\\\"", "\""), rest)
}
