//! Finds the names of the fields that a file passes to `tracing`'s event macros.

use proc_macro2::{TokenStream, TokenTree};

const MACROS: [&str; 5] = ["trace", "debug", "info", "warn", "error"];

/// The field names in `source`, including those of events inside other macros.
pub(crate) fn names(source: &str) -> Vec<String> {
    in_tokens(source.parse().expect("the file is valid Rust"))
}

fn in_tokens(tokens: TokenStream) -> Vec<String> {
    let tokens: Vec<_> = tokens.into_iter().collect();
    let mut names = Vec::new();
    for (index, token) in tokens.iter().enumerate() {
        let TokenTree::Group(group) = token else { continue };
        match &tokens[..index] {
            [.., TokenTree::Ident(name), bang]
                if is_punct(bang, '!') && MACROS.iter().any(|known| name == known) =>
            {
                names.extend(in_arguments(group.stream()));
            }
            _ => names.extend(in_tokens(group.stream())),
        }
    }
    names
}

fn in_arguments(arguments: TokenStream) -> Vec<String> {
    let tokens: Vec<_> = arguments.into_iter().collect();
    let mut names = Vec::new();
    for argument in tokens.split(|token| is_punct(token, ',')) {
        match argument {
            // The format string. The rest are its arguments.
            [TokenTree::Literal(_)] => break,
            [TokenTree::Ident(name)] | [TokenTree::Punct(_), TokenTree::Ident(name)] => {
                names.push(name.to_string())
            }
            [TokenTree::Ident(name), next, ..] if is_punct(next, '=') => names.push(name.to_string()),
            _ => {}
        }
    }
    names
}

fn is_punct(token: &TokenTree, character: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == character)
}

#[test]
fn finds_fields_in_every_form_but_no_format_argument() {
    let source = r#"select! { _ = x => tracing::warn!(target: "t", a, %b, c = "1", d = ?f(e, 2), "{} {g}", f, g = 3) }"#;
    assert_eq!(names(source), ["a", "b", "c", "d"]);
}
