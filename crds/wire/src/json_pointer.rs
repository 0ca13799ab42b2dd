//! JSON pointers (RFC 6901) into a client's body, and the member names that an application's parser may confuse.
//!
//! Replicas find [keys](crate::key) with this module, so changing it needs a new protocol level.

use std::collections::HashSet;
use std::fmt;

use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

/// An object with more members is not searched. This bounds the memory for finding duplicates.
const MAX_MEMBERS: usize = 1024;

/// The unescaped segments of a JSON pointer.
pub fn segments(pointer: &str) -> impl Iterator<Item = String> {
    pointer.split('/').skip(1).map(|segment| segment.replace("~1", "/").replace("~0", "~"))
}

/// A member's name as the most lenient parsers compare it. Go ignores case, and takes `ſ` for `s`. Some C libraries
/// stop at a NUL.
pub fn fold(name: &str) -> String {
    name.split('\0').next().unwrap_or_default().to_uppercase().to_lowercase()
}

/// Parses a body that is exactly one JSON object. An array may be a batch of requests.
pub fn parse_object(body: &[u8]) -> Option<&RawValue> {
    serde_json::from_slice(body).ok().filter(|document: &&RawValue| document.get().starts_with('{'))
}

/// The value at `pointer`. Returns `None` if an object on the way has members that some parser takes for duplicates.
pub fn value_at<'a>(document: &'a RawValue, pointer: &str) -> Option<&'a RawValue> {
    find(document, pointer, Siblings::AllDistinct).ok()
}

/// What the other members of each object on a pointer's way must be like.
#[derive(Clone, Copy)]
pub(crate) enum Siblings {
    /// No two have names with the same [`fold`].
    AllDistinct,
    /// None has a name that this function takes for the selected one.
    NoneLikeSelected(fn(&str, &str) -> bool),
}

/// Why a pointer has no value.
pub(crate) enum Miss {
    Absent,
    Ambiguous,
}

/// The value at `pointer`.
pub(crate) fn find<'a>(
    document: &'a RawValue,
    pointer: &str,
    siblings: Siblings,
) -> Result<&'a RawValue, Miss> {
    let mut value = document;
    for segment in segments(pointer) {
        if !value.get().starts_with(['{', '[']) {
            return Err(Miss::Absent);
        }
        let child = Child { name: &segment, siblings };
        let found = serde_json::Deserializer::from_str(value.get()).deserialize_any(child);
        value = found.map_err(|_| Miss::Ambiguous)?.ok_or(Miss::Absent)?;
    }
    Ok(value)
}

/// Selects a member of an object or an element of an array, without parsing it.
struct Child<'a> {
    name: &'a str,
    siblings: Siblings,
}

impl<'de> Visitor<'de> for Child<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut names = HashSet::new();
        let mut found = None;
        while let Some((name, value)) = members.next_entry::<String, &RawValue>()? {
            let is_ambiguous = match self.siblings {
                Siblings::AllDistinct => !names.insert(fold(&name)) || names.len() > MAX_MEMBERS,
                Siblings::NoneLikeSelected(_) if name == self.name => found.is_some(),
                Siblings::NoneLikeSelected(is_same) => is_same(&name, self.name),
            };
            if is_ambiguous {
                return Err(A::Error::custom("ambiguous members"));
            }
            found = found.or((name == self.name).then_some(value));
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self::Value, A::Error> {
        let wanted = self.name.parse::<usize>().ok();
        let mut index = 0;
        let mut found = None;
        while let Some(value) = elements.next_element()? {
            found = found.or((Some(index) == wanted).then_some(value));
            index += 1;
        }
        Ok(found)
    }
}
