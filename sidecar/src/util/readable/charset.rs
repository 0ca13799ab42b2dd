//! Decodes text in the charset that its header, its byte order mark or its XML declaration names.

use encoding_rs::{DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};

/// How far an XML declaration is searched.
const MAX_DECLARATION_BYTES: usize = 128;
/// The decoder stops with a few bytes of its output unused.
const SPARE_BYTES: usize = 16;

/// Decodes `bytes` up to shortly after `limit` bytes of text. Tries UTF-8 if they are not in the declared charset, and
/// returns `None` if they are not text.
pub(super) fn decode(label: Option<&str>, bytes: &[u8], limit: usize) -> Option<String> {
    let declared = declared(label, bytes).and_then(|(encoding, rest)| decode_as(encoding, rest, limit));
    declared.or_else(|| decode_as(UTF_8, bytes, limit))
}

/// The encoding, and the bytes after a UTF-16 byte order mark.
fn declared<'a>(label: Option<&str>, bytes: &'a [u8]) -> Option<(&'static Encoding, &'a [u8])> {
    let labeled = label.and_then(encoding);
    let may_be_utf16 = labeled.is_none_or(|encoding| encoding == UTF_16LE || encoding == UTF_16BE);
    match Encoding::for_bom(bytes) {
        Some((marked, _)) if marked == UTF_8 => None,
        Some((marked, length)) if may_be_utf16 => Some((marked, &bytes[length..])),
        _ => Some((labeled.or_else(|| of_xml_declaration(bytes))?, bytes)),
    }
}

fn encoding(label: &str) -> Option<&'static Encoding> {
    // Browsers read ASCII as Windows-1252, but other bytes under that label are usually UTF-8.
    if label.eq_ignore_ascii_case("us-ascii") || label.eq_ignore_ascii_case("ascii") {
        return Some(UTF_8);
    }
    Encoding::for_label_no_replacement(label.as_bytes())
}

fn of_xml_declaration(bytes: &[u8]) -> Option<&'static Encoding> {
    let rest = bytes.strip_prefix(b"<?xml ")?;
    let start = String::from_utf8_lossy(&rest[..rest.len().min(MAX_DECLARATION_BYTES)]);
    let (declaration, _) = start.split_once("?>")?;
    let (_, value) = declaration.split_once("encoding")?;
    // A declaration that can be read as ASCII is not in UTF-16, whatever it says.
    encoding(value.split(['"', '\'']).nth(1)?).map(Encoding::output_encoding)
}

fn decode_as(encoding: &'static Encoding, bytes: &[u8], limit: usize) -> Option<String> {
    let mut decoder = encoding.new_decoder_without_bom_handling();
    let needed = decoder.max_utf8_buffer_length_without_replacement(bytes.len())?;
    let mut text = String::with_capacity(needed.min(limit + SPARE_BYTES));
    let (result, _) = decoder.decode_to_string_without_replacement(bytes, &mut text, true);
    let is_text = !matches!(result, DecoderResult::Malformed(..)) && !text.contains('\0');
    is_text.then_some(text)
}
