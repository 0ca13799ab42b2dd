//! Finds the optional attributes that CloudEvents forbids, and for which an SDK rejects a whole batch.
//!
//! These rules decide what applications receive, so changing them needs a new protocol level.

use crate::attributes::name;
use crate::command::Command;

/// Returns whether `attribute` consists of lowercase ASCII letters and digits.
pub fn is_valid_name(attribute: &str) -> bool {
    !attribute.is_empty() && attribute.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
}

/// Returns whether an event may keep this attribute. A required one is always kept.
pub fn is_valid(attribute: &str, value: &str) -> bool {
    match attribute {
        name::TIME => is_timestamp(value),
        "subject" => !value.is_empty(),
        "dataschema" => is_uri(value),
        _ => is_valid_name(attribute),
    }
}

/// Removes the invalid attributes. The command's identity and fingerprint stay the same.
pub fn remove_invalid(command: &mut Command) {
    command.time.take_if(|time| !is_timestamp(time));
    command.extensions.retain(|attribute, value| is_valid(attribute, value));
}

/// Checks for RFC 3339. jiff's parser accepts more, and what it accepts may change between versions.
fn is_timestamp(text: &str) -> bool {
    let Some((date, rest)) = text.split_once(['T', 't']) else { return false };
    let (time, is_offset) = match rest.split_once(['+', '-']) {
        Some((time, offset)) => (Some(time), matches!(numbers(offset, ':', [2, 2]), Some([0..24, 0..60]))),
        None => (rest.strip_suffix(['Z', 'z']), true),
    };
    let Some(time) = time else { return false };
    let (time, fraction) = time.split_once('.').unwrap_or((time, "0"));
    let is_date = |[year, month, day]: [i16; 3]| jiff::civil::Date::new(year, month as i8, day as i8).is_ok();
    numbers(date, '-', [4, 2, 2]).is_some_and(is_date)
        && matches!(numbers(time, ':', [2, 2, 2]), Some([0..24, 0..60, 0..=60]))
        && is_digits(fraction)
        && is_offset
}

/// Parses separated numbers that have exactly these numbers of digits.
fn numbers<const N: usize>(text: &str, separator: char, widths: [usize; N]) -> Option<[i16; N]> {
    let mut parts = text.splitn(N, separator);
    let mut values = [0_i16; N];
    for (value, width) in values.iter_mut().zip(widths) {
        *value = parts.next().filter(|part| part.len() == width && is_digits(part))?.parse().ok()?;
    }
    Some(values)
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Checks for a scheme, and for the characters and escapes of RFC 3986.
fn is_uri(text: &str) -> bool {
    let Some((scheme, rest)) = text.split_once(':') else { return false };
    let has_only =
        |part: &str, marks: &str| part.chars().all(|c| c.is_ascii_alphanumeric() || marks.contains(c));
    let is_escape = |after: &str| after.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && has_only(scheme, "+-.")
        && !rest.is_empty()
        && has_only(rest, "-._~:/?#[]@!$&'()*+,;=%")
        && rest.split('%').skip(1).all(is_escape)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_must_follow_rfc_3339() {
        for time in ["2024-02-29T03:04:05Z", "2026-01-02t03:04:05.678z", "2016-12-31T18:59:60.1-05:00"] {
            assert!(is_valid("time", time), "{time}");
        }
        for time in [
            "",
            "yesterday",
            "1767323045",
            "2026-01-02",
            "2026-01-02 03:04:05Z",
            "2026-01-02T03:04:05",
            "2026-01-02T03:04Z",
            "2026-02-29T03:04:05Z",
            "2026-01-02T24:00:00Z",
            "2026-01-02T03:04:05.Z",
            "2026-01-02T03:04:05+0100",
            "2026-01-02T03:04:05+01:00[Europe/Paris]",
        ] {
            assert!(!is_valid("time", time), "{time}");
        }
    }

    #[test]
    fn only_invalid_attributes_are_removed() {
        for (attribute, value, is_kept) in [
            ("region2", "", true),
            ("tenant-id", "a", false),
            ("tenant_id", "a", false),
            ("subject", "a b", true),
            ("subject", "", false),
            ("dataschema", "https://example.com/a%20b#c", true),
            ("dataschema", "order.json", false),
            ("dataschema", "urn:a b", false),
            ("dataschema", "urn:100%", false),
        ] {
            let mut command = Command::default();
            command.extensions.insert(attribute.to_owned(), value.to_owned());
            remove_invalid(&mut command);
            assert_eq!(command.extensions.contains_key(attribute), is_kept, "{attribute}: {value}");
        }
    }
}
