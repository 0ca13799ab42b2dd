//! Shows responses side by side, with their differences listed and marked.

use maud::{Markup, html};

use super::{body, status_badge, table};
use crate::render::compare::difference::{Difference, Place, between};
use crate::render::compare::response::{Response, excerpts};
use crate::util::output::{excerpt, size};

const MAX_LISTED_DIFFERENCES: usize = 20;
const VALUE_LENGTH: usize = 120;

/// `names` has one name for each response.
pub(crate) fn side_by_side(names: &[&str], responses: &[Response]) -> Markup {
    let differences = differences(responses);
    let pointers = differences.iter().filter_map(|found| match &found.place {
        Place::Field(pointer) => Some(pointer.as_str()),
        _ => None,
    });
    let pointers: Vec<_> = pointers.collect();
    let rows = html! {
        @for found in differences.iter().take(MAX_LISTED_DIFFERENCES) {
            tr {
                th scope="row" { (excerpt(&found.place.to_string(), VALUE_LENGTH)) }
                @for value in excerpts(found.values.iter().cloned(), VALUE_LENGTH) { td.wrap { code { (value) } } }
            }
        }
    };
    let columns: Vec<_> = std::iter::once("Difference").chain(names.iter().copied()).collect();
    html! {
        @if !differences.is_empty() { (table(&columns, rows)) }
        @if differences.len() > MAX_LISTED_DIFFERENCES {
            p.muted { "Only the first " (MAX_LISTED_DIFFERENCES) " differences are listed." }
        }
        div.sides {
            @for (name, response) in names.iter().zip(responses) {
                div.stack {
                    h3 { (name) " " (status_badge(response.status)) }
                    @if let Some(bytes) = response.omitted_bytes {
                        p.muted { "The body of " (size(bytes)) " was not kept." }
                    } @else {
                        (body::compared(&response.data, &pointers))
                    }
                }
            }
        }
    }
}

/// Unlike [`between`], it also finds the fields that differ along with the status.
fn differences(responses: &[Response]) -> Vec<Difference> {
    let mut found = between(responses);
    if found.iter().any(|difference| difference.place == Place::Status) {
        let bodies: Vec<_> =
            responses.iter().map(|response| Response { status: 0, ..response.clone() }).collect();
        found.extend(
            between(&bodies).into_iter().filter(|difference| matches!(difference.place, Place::Field(_))),
        );
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_differing_fields_are_marked_and_credentials_are_hidden() {
        let responses = [200, 402].map(|status: u16| {
            let data = format!(r#"{{"a/b": [7, 12345678901234567890{status}], "token": "hunter2"}}"#);
            Response { status, data, ..Response::default() }
        });
        let page = side_by_side(&["old", "new"], &responses).into_string();
        assert!(page.contains("the status") && page.contains("field /a~1b/1"), "{page}");
        assert!(
            page.contains(r#"<mark><span class="literal">12345678901234567890402</span></mark>"#),
            "{page}"
        );
        assert_eq!(page.matches("<mark>").count(), 2);
        assert!(!page.contains("hunter2"));
    }
}
