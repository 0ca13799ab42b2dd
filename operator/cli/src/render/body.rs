//! The words about a body that the terminal and the web page share. No I/O.

use decree_sidecar::inspect::{FormField, Payload};
use serde_json::Value;

use crate::util::output::size;

/// The size of the whole body.
pub(crate) fn whole_size(body: &Payload) -> String {
    let bound = if body.may_be_larger() { "more than " } else { "" };
    format!("{bound}{}", size(body.bytes))
}

/// Such as `Field note`, or `File photo (a.png, image/png)`.
pub(crate) fn field_title(FormField { name, file, content_type, .. }: &FormField) -> String {
    let kind = if file.is_some() { "File" } else { "Field" };
    let details: Vec<_> = file.iter().chain(content_type).filter(|text| !text.is_empty()).cloned().collect();
    match details.is_empty() {
        true => format!("{kind} {name}"),
        false => format!("{kind} {name} ({})", details.join(", ")),
    }
}

/// The body for a list. A form becomes `to=Zoë&note="two words"`, with the names of its files.
pub(crate) fn summary(body: &Payload) -> String {
    if body.binary {
        return format!("({} bytes, binary)", body.bytes);
    }
    let fields = body.form();
    if fields.is_empty() {
        return body.text.clone();
    }
    let pair = |field: &FormField| {
        let value = field.file.as_ref().map_or_else(|| field.text.clone(), |file| format!("@{file}"));
        // The quotes also show where a credential ends, so that all of it can be hidden.
        let is_plain =
            !value.contains(|character: char| character.is_whitespace() || "&,;\"\\{}[<".contains(character));
        format!("{}={}", field.name, if is_plain { value } else { Value::from(value).to_string() })
    };
    fields.iter().map(pair).collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::compare::response::hide_credentials;

    #[test]
    fn a_form_is_summarized_so_that_its_credentials_can_be_hidden() {
        let form =
            Payload::new(Some("application/x-www-form-urlencoded"), b"to=Zo%C3%AB&password=my+own%26only");
        assert_eq!(summary(&form), r#"to=Zoë&password="my own&only""#);
        let hidden = hide_credentials(&summary(&form));
        assert!(hidden.starts_with("to=Zoë&password=<hidden:") && !hidden.contains("only"), "{hidden}");
    }
}
