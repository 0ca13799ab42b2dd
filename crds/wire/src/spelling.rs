//! The paths as which a server may read a request's path.
//!
//! Servers differ in whether they decode a path, fold its case, treat backslashes as slashes, and remove `;parameters`
//! and empty or dot segments. A client must not get past a filter by choosing another spelling of the same route.
//!
//! Replicas match the filters in a log's settings with this module, so changing it needs a new protocol level.

use percent_encoding::percent_decode_str;

use crate::pattern::may_match;

/// Maximum rounds of percent-decoding.
const MAX_DECODINGS: usize = 6;

/// Returns every lowercase normalization of `path`, or `None` if it contains `..` or is encoded too many times.
pub fn normalizations(path: &str) -> Option<Vec<String>> {
    let readings = Readings::of(path);
    readings.is_complete.then_some(readings.paths)
}

/// Returns whether any normalization of `path` is under `pattern`.
///
/// A `..` segment counts both as written and as resolved. It does not match every pattern, as it does in a replication
/// rule, because any request could then cause any event.
pub(crate) fn may_reach(pattern: &str, path: &str) -> bool {
    let paths = Readings::of(path).paths;
    [pattern.to_owned(), decode(pattern)].iter().any(|pattern| {
        let pattern = visible(&pattern.to_ascii_lowercase());
        paths.iter().any(|path| may_match(&pattern, path))
    })
}

struct Readings {
    paths: Vec<String>,
    /// Unset if a server could read the path in yet another way.
    is_complete: bool,
}

impl Readings {
    fn of(path: &str) -> Self {
        // Most paths have nothing to normalize.
        let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"%\\;".contains(&byte);
        if path.starts_with('/') && path.bytes().all(is_plain) && !path.contains("//") && !path.contains("/.")
        {
            return Self { paths: vec![path.to_ascii_lowercase()], is_complete: true };
        }
        let mut readings = Self { paths: Vec::new(), is_complete: true };
        let mut current = path.to_owned();
        for _ in 0..MAX_DECODINGS {
            let lowercase = current.to_ascii_lowercase().replace('\\', "/");
            readings.add(visible(&lowercase));
            readings.add(visible(&without_parameters(&lowercase)));
            let decoded = decode(&current);
            if decoded == current {
                return readings;
            }
            current = decoded;
        }
        Self { is_complete: false, ..readings }
    }

    fn add(&mut self, path: String) {
        let has_parent_segment = path.split('/').any(|segment| segment == "..");
        self.is_complete &= !has_parent_segment;
        for path in [without_empty_segments(&path), path] {
            let without_dots = without_dot_segments(&path);
            if has_parent_segment {
                self.paths.push(without_empty_segments(&resolve_parent_segments(&without_dots)));
            }
            self.paths.extend([without_empty_segments(&without_dots), without_dots, path]);
        }
    }
}

fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

fn visible(path: &str) -> String {
    path.chars().filter(|c| !c.is_control() && *c != ' ').collect()
}

fn without_parameters(path: &str) -> String {
    let names: Vec<&str> =
        path.split('/').map(|segment| segment.split(';').next().unwrap_or_default()).collect();
    names.join("/")
}

fn without_empty_segments(path: &str) -> String {
    let mut out = String::with_capacity(path.len());
    for c in path.chars() {
        if c != '/' || !out.ends_with('/') {
            out.push(c);
        }
    }
    out
}

fn without_dot_segments(path: &str) -> String {
    let segments: Vec<&str> = path.split('/').skip(1).filter(|segment| *segment != ".").collect();
    format!("/{}", segments.join("/"))
}

fn resolve_parent_segments(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/').skip(1) {
        if segment == ".." {
            segments.pop();
        } else {
            segments.push(segment);
        }
    }
    format!("/{}", segments.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_route_reaches_its_pattern_and_no_other_route_does() {
        for (pattern, path, expected) in [
            ("/payments", "/Payments", true),
            ("/Payments", "/p%61yments/7", true),
            ("/payments", "/p%2561yments", true),
            ("/payments", "/payments.json", true),
            ("/payments", "//payments", true),
            ("/payments", "/./payments;v=1", true),
            ("/payments", "/notes/../payments", true),
            ("/payments", "/notes/%2e%2e\\payments", true),
            ("/users/{id}/orders", "/USERS/7//%6Frders", true),
            ("/caf%C3%A9", "/%63af%c3%a9", true),
            ("/payments", "/payments-old", false),
            ("/payments", "/notes/payments", false),
            ("/payments", "/notes/7/..", false),
            ("/payments", "/notes/%2525252525252561", false),
        ] {
            assert_eq!(may_reach(pattern, path), expected, "{pattern} {path}");
        }
    }
}
