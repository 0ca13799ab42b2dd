//! Lets any part of a spec or status gain a field, although the released structs cannot.
//!
//! Each spec and status has a second tree of `#[non_exhaustive]` structs, its *additions*. That tree has the same
//! shape, but only the new fields and the path to them. Both trees are read from the same JSON, and their JSON and
//! schemas are merged when they are written.
//!
//! To add a field, declare it in `engine/additions.rs` or `group/additions.rs`:
//!
//! - Make it optional, and do not serialize it while it is unset.
//! - A struct on the path to it needs only that field. In a list, it also repeats the item's key from [`LIST_KEYS`].
//!   Items without a key are matched by index.
//! - A CEL rule on such a struct can refer to the released fields too.

pub(crate) mod resource;
#[cfg(not(decree_quickstart))]
mod schema;
#[cfg(test)]
mod tests;

use serde::de::{DeserializeOwned, Error as _};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};

/// The fields that identify the items of a list.
const LIST_KEYS: [&str; 3] = ["class", "name", "id"];

/// A released struct and its additions, as one JSON object.
#[derive(Clone, Debug)]
pub struct Extended<Released, Additions> {
    pub(crate) released: Released,
    pub(crate) additions: Additions,
}

impl<R: Serialize, A: Serialize> Extended<R, A> {
    /// Whether any added field is set. The additions may consist only of paths and keys.
    pub(crate) fn has_additions(&self) -> bool {
        json!(self) != json!(self.released)
    }
}

impl<'de, R: DeserializeOwned, A: DeserializeOwned> Deserialize<'de> for Extended<R, A> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(deserializer)?;
        let additions = serde_json::from_value(value.clone()).map_err(D::Error::custom)?;
        let released = serde_json::from_value(value).map_err(D::Error::custom)?;
        Ok(Self { released, additions })
    }
}

impl<R: Serialize, A: Serialize> Serialize for Extended<R, A> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut value = serde_json::to_value(&self.released).map_err(S::Error::custom)?;
        merge(&mut value, serde_json::to_value(&self.additions).map_err(S::Error::custom)?);
        value.serialize(serializer)
    }
}

/// Adds the fields that `released` lacks. The additions to a list item that no longer exists are dropped.
fn merge(released: &mut Value, additions: Value) {
    match (released, additions) {
        (Value::Object(fields), Value::Object(added)) => {
            for (name, value) in added {
                match fields.get_mut(&name) {
                    Some(field) => merge(field, value),
                    None => _ = fields.insert(name, value),
                }
            }
        }
        (Value::Array(items), Value::Array(added)) => {
            for (index, value) in added.into_iter().enumerate() {
                let item = match LIST_KEYS.into_iter().find(|key| value.get(key).is_some()) {
                    Some(key) => items.iter_mut().find(|item| item[key] == value[key]),
                    None => items.get_mut(index),
                };
                if let Some(item) = item {
                    merge(item, value);
                }
            }
        }
        _ => {}
    }
}

/// For `skip_serializing_if` on a struct that only leads to added fields.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// For `deserialize_with` on such a struct if the released field is optional, and may therefore be null.
pub(crate) fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}
