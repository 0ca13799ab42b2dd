//! Tests of charsets, compression, forms and the limits.

use std::io::Read;

use flate2::Compression;
use flate2::bufread::GzEncoder;
use proptest::prelude::*;

use super::*;

const MULTIPART: &str = "multipart/form-data; boundary=x";
const URL_ENCODED: &str = "application/x-www-form-urlencoded";

fn gzip(body: &[u8]) -> Vec<u8> {
    let mut compressed = Vec::new();
    GzEncoder::new(body, Compression::fast()).read_to_end(&mut compressed).unwrap();
    compressed
}

/// Each part is the rest of its head after `name=`, and its content.
fn multipart(parts: &[(&str, &[u8])]) -> Vec<u8> {
    let mut body = Vec::new();
    for (head, content) in parts {
        body.extend(format!("--x\r\nContent-Disposition: form-data; name={head}\r\n\r\n").bytes());
        body.extend(*content);
        body.extend(b"\r\n");
    }
    body.extend(b"--x--\r\n");
    body
}

fn fields(content_type: &str, body: &[u8]) -> Vec<String> {
    let fields = form::fields(content_type, &Readable::new(Some(content_type), body).text);
    fields.iter().map(|field| format!("{}: {}", field.name, field.text)).collect()
}

#[test]
fn text_is_read_in_its_declared_charset_or_else_as_utf8() {
    let cases: [(&str, &[u8], &str); 11] = [
        ("text/xml; charset=ISO-8859-1", b"Zo\xeb", "Zoë"),
        ("text/plain;format=\"a;b\" ; Charset = \"Shift_JIS\";", b"\x82\xb3\x82\xad\x82\xe7", "さくら"),
        ("text/plain; charset=utf-16", b"\xfe\xff\0Z\0o\0\xeb", "Zoë"),
        ("text/plain; charset=UTF-16LE", b"Z\0o\0\xeb\0", "Zoë"),
        ("application/json", b"\xff\xfe1\0", "1"),
        ("text/xml", b"<?xml encoding='latin1'?>\xeb", "<?xml encoding='latin1'?>ë"),
        ("text/xml", b"<?xml encoding='utf-16'?>a", "<?xml encoding='utf-16'?>a"),
        ("text/plain; charset=us-ascii", "Zoë".as_bytes(), "Zoë"),
        ("text/plain; charset=unheard-of", "Zoë".as_bytes(), "Zoë"),
        ("text/plain; charset=EUC-JP", "さ".as_bytes(), "さ"),
        ("", b"", ""),
    ];
    for (content_type, body, text) in cases {
        let expected = Readable { text: text.into(), is_binary: false, is_cut: false };
        assert_eq!(Readable::new(Some(content_type), body), expected, "{content_type}");
    }
}

#[test]
fn what_is_not_text_is_shown_in_hexadecimal() {
    for (content_type, body) in [("text/plain", b"Zo\xeb"), ("image/png; charset=latin1", b"Zo\0")] {
        let expected = Readable { text: hex::encode(body), is_binary: true, is_cut: false };
        assert_eq!(Readable::new(Some(content_type), body), expected);
    }
}

#[test]
fn the_limit_counts_decoded_text() {
    let read = |length| Readable::new(Some("text/plain; charset=latin1"), &vec![0xeb; length]);
    for (length, is_cut) in [(MAX_TEXT_BYTES / 2, false), (MAX_TEXT_BYTES / 2 + 1, true), (1 << 20, true)] {
        assert_eq!(read(length), Readable { text: "ë".repeat(MAX_TEXT_BYTES / 2), is_binary: false, is_cut });
    }
}

#[test]
fn decompression_is_bounded_and_leaves_a_mislabeled_body_alone() {
    assert_eq!(&*decompressed(Some("gzip"), &gzip(b"quince")), b"quince");
    assert_eq!(&*decompressed(Some("gzip"), b"quince"), b"quince");
    assert_eq!(&*decompressed(Some("br"), b"quince"), b"quince");
    let bomb = gzip(&vec![b'a'; 2 * MAX_DECOMPRESSED_BYTES]);
    assert_eq!(decompressed(Some("gzip"), &bomb).len(), MAX_DECOMPRESSED_BYTES + 1);
}

#[test]
fn each_part_of_a_form_is_decoded_by_itself() {
    let body = multipart(&[
        ("\"note\"", b"two\r\n--xy lines"),
        ("to\r\ncontent-type: text/plain; charset=latin1", b"Zo\xeb"),
        ("\"empty\"", b""),
        ("\"f\"; filename=\"a;\\\"é\\\".png\"\r\nContent-Type: image/png", b"\0"),
    ]);
    let file = format!("f: (1 bytes of binary data, SHA-256 {})", hex::encode(Sha256::digest(b"\0")));
    assert_eq!(fields(MULTIPART, &body), ["note: two\r\n--xy lines", "to: Zoë", "empty: ", &file]);
    let upload = form::fields(MULTIPART, &Readable::new(Some(MULTIPART), &body).text).remove(3);
    assert_eq!(upload.file.as_deref(), Some("a;\"é\".png"));
    assert_eq!(upload.content_type.as_deref(), Some("image/png"));
}

#[test]
fn a_form_that_is_all_text_stays_as_it_was_sent() {
    let body = multipart(&[("a", "é".as_bytes()), ("b", &[b'b'; 40_000])]);
    assert_eq!(Readable::new(Some(MULTIPART), &body).text.as_bytes(), body);
}

#[test]
fn a_large_file_is_cut_and_the_fields_after_it_are_shown() {
    let body = multipart(&[("f", &vec![b'a'; 900_000]), ("note", b"quince")]);
    assert!(Readable::new(Some(MULTIPART), &body).is_cut);
    let fields = fields(MULTIPART, &body);
    assert!(fields[0].ends_with("a\n(cut: this part has 900000 bytes)"));
    assert_eq!(fields[1..], ["note: quince"]);
}

#[test]
fn url_encoded_fields_are_unescaped_unless_the_body_is_something_else() {
    assert_eq!(
        fields(URL_ENCODED, b"to%5B%5D=Zo%C3%AB+K&a[b]=1%262&flag&"),
        ["to[]: Zoë K", "a[b]: 1&2", "flag: "]
    );
    assert_eq!(fields(&format!("{URL_ENCODED}; charset=latin1"), b"a=%EB&b=\xeb"), ["a: ë", "b: ë"]);
    assert_eq!(fields(URL_ENCODED, b"a=%EB"), ["a: %EB"]);
    for other in [r#"{"url":"/?a=1"}"#, "[1,2]", "<a b='1'/>", "package a\nallow = true", "200"] {
        assert_eq!(fields(URL_ENCODED, other.as_bytes()), [""; 0], "{other}");
    }
}

proptest! {
    #[test]
    fn a_malformed_form_is_still_shown(
        pieces in prop::collection::vec(
            prop::sample::select(vec![&b"--x"[..], b"--", b"\r\n", b"\n", b"\xff", b"\xc3\xa9", b"a: b"]),
            1..24,
        ),
    ) {
        let shown = Readable::new(Some(MULTIPART), &pieces.concat());
        prop_assert!(!shown.text.is_empty() && !shown.is_cut);
        prop_assert!(form::fields(MULTIPART, &shown.text).iter().all(|field| shown.text.contains(&field.text)));
    }
}
