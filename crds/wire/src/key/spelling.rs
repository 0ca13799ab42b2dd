//! Reduces the spellings of a key to one. It avoids the compiler's Unicode tables, because those change.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

use super::characters;
use super::reason::Reason;

/// A longer value, in bytes, has no key.
const MAX_LENGTH: usize = 8192;
const MAX_LENGTH_AT_LEVEL_13: usize = 1024;
/// Maximum rounds of percent-decoding.
const MAX_DECODINGS: usize = 6;
/// A value with this many significant digits is not rounded like a number. It may be a UUID without letters.
const EXACT_DIGITS: usize = 20;

/// The version of key extraction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extraction {
    Level13,
    Level19,
}

/// The text that all spellings of `value` share, unless there may be spellings that this does not know.
pub(super) fn canonical(value: &str, extraction: Extraction) -> Result<String, Reason> {
    let folded = match extraction {
        Extraction::Level13 => fold_at_level_13(value)?,
        Extraction::Level19 => fold(value)?,
    };
    without_notation(&folded, extraction).ok_or(Reason::Value)
}

/// Removes the notations of UUIDs, formats and numbers. Returns `None` if nothing remains.
fn without_notation(folded: &str, extraction: Extraction) -> Option<String> {
    let is_letter = |c: char| c.is_ascii_alphabetic() || extraction == Extraction::Level19 && !c.is_ascii();
    let mut text = folded.trim_start_matches("urn").trim_start_matches("uuid");
    // Routers take `7.json` for 7 in another format.
    while let Some((stem, suffix)) = text.rsplit_once('.')
        && suffix.chars().all(is_letter)
    {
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
        if !has_escape(&current) {
            return Some(current);
        }
        let decoded = String::from_utf8(percent_decode_str(&current).collect()).ok()?;
        current = Cow::Owned(decoded);
    }
    None
}

fn has_escape(text: &str) -> bool {
    percent_decode_str(text).count() != text.len()
}

/// Removes encoding, case, accents, whitespace, and the punctuation that does not change a number's value.
fn fold(value: &str) -> Result<String, Reason> {
    if value.len() > MAX_LENGTH {
        return Err(Reason::Value);
    }
    let decoded = decode(value).ok_or(Reason::Characters)?;
    let plain = characters::fold(&decoded).ok_or(Reason::Characters)?;
    // An application that normalizes and then decodes reads `％61` as `a`.
    if has_escape(&plain) || plain.contains(|c: char| c.is_ascii_control() && !c.is_ascii_whitespace()) {
        return Err(Reason::Characters);
    }
    if may_have_parent_segment(&plain) {
        return Err(Reason::Value);
    }
    let mut folded = plain.to_ascii_lowercase();
    folded.retain(|c| is_letter_or_digit(c) || matches!(c, '-' | '.'));
    Ok(folded)
}

/// Whether `text` has `..` anywhere but in an ellipsis after its last word.
fn may_have_parent_segment(text: &str) -> bool {
    let stem = text.trim_end_matches('.');
    let checked = if stem.ends_with(is_letter_or_digit) { stem } else { text };
    checked.contains("..")
}

/// In [folded](characters::fold) text, every character outside ASCII is a letter.
pub(super) fn is_letter_or_digit(c: char) -> bool {
    c.is_ascii_alphanumeric() || !c.is_ascii()
}

fn fold_at_level_13(value: &str) -> Result<String, Reason> {
    if value.len() > MAX_LENGTH_AT_LEVEL_13 {
        return Err(Reason::Value);
    }
    let text = decode(value).ok_or(Reason::Characters)?;
    if text.contains("..") {
        return Err(Reason::Value);
    }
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
            _ => return Err(Reason::Characters),
        }
    }
    Ok(out)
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
