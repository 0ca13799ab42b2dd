//! JSON documents whose numbers keep every digit. A `serde_json::Value` rounds them to 64 bits.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;

/// Bounds the recursion, and how often a byte is parsed.
const MAX_DEPTH: usize = 128;

#[derive(PartialEq, Serialize)]
#[serde(untagged)]
pub(crate) enum Json<'a> {
    Object(BTreeMap<String, Json<'a>>),
    Array(Vec<Json<'a>>),
    Number(Number<'a>),
    /// A string, a boolean or null.
    Other(Value),
}

impl<'a> Json<'a> {
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        Self::from_raw(serde_json::from_str(text).ok()?, MAX_DEPTH)
    }

    fn from_raw(raw: &'a RawValue, depth: usize) -> Option<Self> {
        let text = raw.get();
        let depth = depth.checked_sub(1)?;
        match text.bytes().next()? {
            b'{' => {
                let members: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
                let members =
                    members.into_iter().map(|(name, raw)| Some((name, Self::from_raw(raw, depth)?)));
                members.collect::<Option<_>>().map(Self::Object)
            }
            b'[' => {
                let items: Vec<&RawValue> = serde_json::from_str(text).ok()?;
                items
                    .into_iter()
                    .map(|raw| Self::from_raw(raw, depth))
                    .collect::<Option<_>>()
                    .map(Self::Array)
            }
            b'-' | b'0'..=b'9' => Some(Self::Number(Number(raw))),
            _ => serde_json::from_str(text).ok().map(Self::Other),
        }
    }

    pub(crate) fn as_object(&self) -> Option<&BTreeMap<String, Self>> {
        if let Self::Object(members) = self { Some(members) } else { None }
    }

    pub(crate) fn as_array(&self) -> Option<&[Self]> {
        if let Self::Array(items) = self { Some(items) } else { None }
    }

    /// Compact JSON, with the numbers as they were written.
    pub(crate) fn text(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}

/// Equal to another of exactly the same value. `1` differs from `1.0`, which many clients decode as another type.
#[derive(Serialize)]
pub(crate) struct Number<'a>(&'a RawValue);

impl Number<'_> {
    /// The sign, the significant digits and the power of ten. `None` for an integer, and if the exponent is too large.
    fn decimal(&self) -> Option<(bool, String, i64)> {
        let text = self.0.get();
        if !text.contains(['.', 'e', 'E']) {
            return None;
        }
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = format!("{whole}{fraction}");
        let digits = digits.trim_start_matches(['-', '0']);
        let power = exponent.parse::<i64>().ok()?.checked_add(digits.len() as i64 - fraction.len() as i64)?;
        let power = if digits.is_empty() { 0 } else { power };
        Some((text.starts_with('-'), digits.trim_end_matches('0').to_owned(), power))
    }
}

impl PartialEq for Number<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.0.get() == other.0.get()
            || self.decimal().is_some_and(|decimal| Some(decimal) == other.decimal())
    }
}
