//! Folds the characters of every script, from protocol level 19.
//!
//! `characters.txt` is a fixed copy of the Unicode data that this needs, so no compiler or library can change a key.

use std::borrow::Cow;
use std::ops::RangeInclusive;
use std::sync::LazyLock;

const HANGUL_SYLLABLES: RangeInclusive<char> = '\u{ac00}'..='\u{d7a3}';

/// Sorted by code point. Only an engine that sees a character outside ASCII parses it.
static TABLE: LazyLock<Vec<Row>> = LazyLock::new(|| {
    let lines = include_str!("characters.txt").lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| Row::parse(line).expect("a test pins the table")).collect()
});

struct Row {
    first: char,
    last: char,
    folded: Folded,
}

enum Folded {
    /// Every character of the row is replaced with this text.
    Text(Box<str>),
    /// The row's characters are replaced with consecutive ones, beginning with this.
    Consecutive(char),
}

impl Row {
    fn parse(line: &str) -> Option<Self> {
        let character = |hex: &str| char::from_u32(u32::from_str_radix(hex, 16).ok()?);
        let mut fields = line.split(' ');
        let first = character(fields.next()?)?;
        let last = character(fields.next()?)?;
        let folded = match fields.next()? {
            "=" => Folded::Text(fields.map(character).collect::<Option<String>>()?.into()),
            "+" => Folded::Consecutive(character(fields.next()?)?),
            _ => return None,
        };
        Some(Self { first, last, folded })
    }
}

/// Replaces each character outside ASCII with its plainest form: `É` with `e`, `７` with `7`, and `“` with ASCII
/// punctuation. Marks and invisible characters disappear. Returns `None` if the table lacks a character.
pub(super) fn fold(text: &str) -> Option<Cow<'_, str>> {
    if text.is_ascii() {
        return Some(Cow::Borrowed(text));
    }
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        push_folded(&mut out, c)?;
    }
    Some(Cow::Owned(out))
}

/// Like [`fold`], but replaces a character that the table lacks with punctuation.
pub(super) fn fold_lossy(text: &str) -> Cow<'_, str> {
    if text.is_ascii() {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if push_folded(&mut out, c).is_none() {
            out.push('!');
        }
    }
    Cow::Owned(out)
}

fn push_folded(out: &mut String, c: char) -> Option<()> {
    if c.is_ascii() {
        out.push(c);
    } else if HANGUL_SYLLABLES.contains(&c) {
        out.extend(jamo(c));
    } else {
        let row = TABLE.get(TABLE.partition_point(|row| row.last < c)).filter(|row| row.first <= c)?;
        match &row.folded {
            Folded::Text(text) => out.push_str(text),
            Folded::Consecutive(start) => {
                let offset = u32::from(c) - u32::from(row.first);
                out.push(char::from_u32(u32::from(*start) + offset)?);
            }
        }
    }
    Some(())
}

/// The letters of a Hangul syllable, as in NFD (The Unicode Standard, section 3.12).
fn jamo(syllable: char) -> impl Iterator<Item = char> {
    const VOWELS: u32 = 21;
    const ENDINGS: u32 = 28;
    let index = u32::from(syllable) - u32::from(*HANGUL_SYLLABLES.start());
    let leading = 0x1100 + index / (VOWELS * ENDINGS);
    let vowel = 0x1161 + index / ENDINGS % VOWELS;
    let ending = index % ENDINGS;
    let trailing = (ending > 0).then_some(0x11a7 + ending);
    [leading, vowel].into_iter().chain(trailing).filter_map(char::from_u32)
}
