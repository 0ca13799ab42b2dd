//! A request's path, split into the segments on which all servers agree.

use std::borrow::Cow;

use percent_encoding::{CONTROLS, utf8_percent_encode};

use super::characters::fold_lossy;
use super::reason::Reason;
use super::spelling::{Extraction, decode, is_letter_or_digit};
use crate::pattern::{may_match, surely_matches};

/// Characters at which some servers end a segment or the path, even if they were encoded.
const TERMINATORS: [char; 3] = [';', '?', '#'];

pub(super) struct Path<'a> {
    extraction: Extraction,
    sent: &'a str,
    decoded: Cow<'a, str>,
    folded: String,
    /// The number of the last segment, if servers may split it or cut it short.
    unclear_segment: Option<usize>,
}

impl<'a> Path<'a> {
    /// Returns `None` if servers may disagree about the segments. From level 19 they may disagree about the last one,
    /// as in `/threads/7/files/a%2Fb`, which then cannot be the key.
    pub(super) fn parse(sent: &'a str, extraction: Extraction) -> Option<Self> {
        let decoded = decode(sent)?;
        let folded = fold(&decoded, extraction);
        if folded.contains("//")
            || folded.contains(|c: char| c.is_ascii_control() || c == '\\')
            || folded.split('/').any(|segment| matches!(segment, "." | ".."))
        {
            return None;
        }
        let last = sent.matches('/').count();
        let is_clear = folded.matches('/').count() == last && !folded.contains(TERMINATORS);
        if !is_clear && (extraction == Extraction::Level13 || !is_clear_before_last_segment(sent)) {
            return None;
        }
        let unclear_segment = (!is_clear).then_some(last);
        Some(Self { extraction, sent, decoded, folded, unclear_segment })
    }

    /// Whether any server might route this path to something under `prefix`.
    pub(super) fn may_match(&self, prefix: &str) -> bool {
        decode(prefix).is_none_or(|prefix| may_match(&fold(&prefix, self.extraction), &self.folded))
    }

    /// Whether every server routes this path to something under `prefix`.
    pub(super) fn surely_matches(&self, prefix: &str) -> bool {
        // Clients send `/café` as `/caf%C3%A9`.
        let encoded = || Cow::from(utf8_percent_encode(prefix, CONTROLS));
        surely_matches(prefix, self.sent)
            || self.extraction == Extraction::Level19 && surely_matches(&encoded(), self.sent)
    }

    /// The segment with this number, unless it may end in a custom method, as `7:cancel` does.
    pub(super) fn segment(&self, number: u32) -> Result<&str, Reason> {
        let number = number as usize;
        if self.unclear_segment.is_some_and(|unclear| unclear <= number) {
            return Err(Reason::Path);
        }
        let segment = self.decoded.split('/').nth(number).filter(|segment| !segment.is_empty());
        let segment = segment.ok_or(Reason::Missing)?;
        let plain = fold_characters(segment, self.extraction);
        match plain.rsplit_once(':') {
            Some((_, suffix)) if suffix.bytes().all(|byte| byte.is_ascii_alphabetic()) => {
                Err(Reason::Segment)
            }
            _ => Ok(segment),
        }
    }
}

/// Whether all encoded slashes are in the last segment, and all terminators in a name after the last of them. Every
/// reading of such a path has the same earlier segments, and may match only the rules that the decoded path may match.
fn is_clear_before_last_segment(sent: &str) -> bool {
    let Some((parent, last)) = sent.rsplit_once('/') else { return false };
    let folded = |part| decode(part).map(|decoded| fold(&decoded, Extraction::Level19));
    let (Some(folded_parent), Some(folded_last)) = (folded(parent), folded(last)) else { return false };
    let (directories, name) = folded_last.rsplit_once('/').unwrap_or(("", &folded_last));
    folded_parent.matches('/').count() == parent.matches('/').count()
        && !folded_parent.contains(TERMINATORS)
        && !directories.contains(TERMINATORS)
        && name.starts_with(is_letter_or_digit)
}

fn fold(path: &str, extraction: Extraction) -> String {
    let mut folded = fold_characters(path, extraction).to_ascii_lowercase();
    folded.retain(|c| c != ' ');
    folded
}

fn fold_characters(text: &str, extraction: Extraction) -> Cow<'_, str> {
    match extraction {
        Extraction::Level13 => Cow::Borrowed(text),
        Extraction::Level19 => fold_lossy(text),
    }
}
