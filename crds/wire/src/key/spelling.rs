//! Reduces the spellings of a key to one. It uses no Unicode tables, because those change with the compiler.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

/// A longer value, in bytes, has no key.
const MAX_LENGTH: usize = 1024;
/// Maximum rounds of percent-decoding.
const MAX_DECODINGS: usize = 6;
/// A value with this many significant digits is not rounded like a number. It may be a UUID without letters.
const EXACT_DIGITS: usize = 20;

/// The text that all spellings of `value` share, or `None` if there may be spellings that this does not know.
pub(super) fn canonical(value: &str) -> Option<String> {
    if value.len() > MAX_LENGTH {
        return None;
    }
    let folded = fold(&decode(value).filter(|decoded| !decoded.contains(".."))?)?;
    let mut text = folded.trim_start_matches("urn").trim_start_matches("uuid");
    // Routers take `7.json` for 7 in another format.
    while let Some(stem) = without_suffix(text, '.') {
        text = stem;
    }
    let bare = text.replace(['-', '.'], "");
    let significant = bare.trim_start_matches('0');
    if significant.len() >= EXACT_DIGITS
        && bare.bytes().all(|byte| byte.is_ascii_hexdigit())
        && !text.contains('.')
    {
        return Some(significant.to_owned());
    }
    match number(text).or_else(|| number(&bare)) {
        Some(number) => Some(number.abs().trunc().to_string()),
        None => (!bare.is_empty()).then_some(bare),
    }
}

/// Percent-decodes `text` until it no longer changes. Returns `None` if that takes too long or is not UTF-8.
pub(super) fn decode(text: &str) -> Option<Cow<'_, str>> {
    let mut current = Cow::Borrowed(text);
    for _ in 0..MAX_DECODINGS {
        if percent_decode_str(&current).count() == current.len() {
            return Some(current);
        }
        let decoded = String::from_utf8(percent_decode_str(&current).collect()).ok()?;
        current = Cow::Owned(decoded);
    }
    None
}

/// The text before the last `separator`, if only letters follow that.
pub(super) fn without_suffix(text: &str, separator: char) -> Option<&str> {
    let (stem, suffix) = text.rsplit_once(separator)?;
    suffix.bytes().all(|byte| byte.is_ascii_alphabetic()).then_some(stem)
}

/// Removes case, accents, whitespace, and the punctuation that does not change a number's value.
fn fold(text: &str) -> Option<String> {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            'À'..='Å' | 'à'..='å' => out.push('a'),
            'Ç' | 'ç' => out.push('c'),
            'È'..='Ë' | 'è'..='ë' => out.push('e'),
            'Ì'..='Ï' | 'ì'..='ï' => out.push('i'),
            'Ñ' | 'ñ' => out.push('n'),
            'Ò'..='Ö' | 'ò'..='ö' => out.push('o'),
            'Ù'..='Ü' | 'ù'..='ü' => out.push('u'),
            'Ý' | 'ý' | 'ÿ' => out.push('y'),
            'ß' => out.push_str("ss"),
            // Combining accents.
            '\u{300}'..='\u{36f}' => {}
            // Unified ideographs and Hangul syllables have no case, and their other forms have no key.
            '-' | '.' | '\u{4e00}'..='\u{9fff}' | '\u{ac00}'..='\u{d7a3}' => out.push(c),
            _ if c.is_ascii_alphanumeric() => out.push(c.to_ascii_lowercase()),
            _ if c.is_ascii_punctuation() || c.is_ascii_whitespace() => {}
            _ => return None,
        }
    }
    Some(out)
}

/// Parses a number with the notations and the precision of JavaScript.
fn number(text: &str) -> Option<f64> {
    let radix = match text.get(..2) {
        Some("0x") => 16,
        Some("0o") => 8,
        Some("0b") => 2,
        _ => return text.parse().ok(),
    };
    u64::from_str_radix(&text[2..], radix).ok().map(|integer| integer as f64)
}
