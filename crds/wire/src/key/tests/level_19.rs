//! These cases pin protocol level 19. Add a level instead of changing one.

use super::*;
use crate::key::characters;

const FORM: &str = "application/x-www-form-urlencoded";

fn settings() -> Concurrency {
    Concurrency { any_script: true, ..super::settings() }
}

fn key(value: &str) -> Result<Key, Reason> {
    Key::of_value(value, Extraction::Level19)
}

fn key_of(command: &Command) -> Result<Key, Reason> {
    settings().try_key_of(command).map_err(|no_key| no_key.reason)
}

#[test]
fn the_stored_form_is_stable() {
    for (stored, any_script) in [(r#"{"limit":8}"#, false), (r#"{"limit":8,"anyScript":true}"#, true)] {
        let concurrency = Concurrency { any_script, ..Concurrency::new(8) };
        assert_eq!(serde_json::to_string(&concurrency).unwrap(), stored);
        assert_eq!(serde_json::from_str::<Concurrency>(stored).unwrap(), concurrency);
    }
}

#[test]
fn every_character_keeps_its_folding_which_is_final_and_made_of_letters() {
    let mut hash = Sha256::new();
    for c in '\u{80}'..=char::MAX {
        let text = c.to_string();
        let Some(folded) = characters::fold(&text) else { continue };
        assert_eq!(characters::fold(&folded).as_ref(), Some(&folded), "{c:?}");
        // Patterns ask the compiler whether a character continues a segment.
        assert!(folded.chars().all(|c| c.is_ascii() || c.is_alphanumeric()), "{c:?}");
        hash.update(format!("{c}{folded}\n"));
    }
    assert_eq!(
        hex::encode(hash.finalize()),
        "b55c9e2dd92d91c48e7fc3e0cee6aef400d2cbea62d390a6580a792fed70f9c8"
    );
}

#[test]
fn spellings_of_a_name_share_a_key_that_other_names_do_not_have() {
    let groups: &[&[&str]] = &[
        &["Иван", "ИВАН", "Ива\u{301}н", "%D0%98%D0%B2%D0%B0%D0%BD", "«Иван»", "иван.json", "иван.петров"],
        &["Пётр", "петр", "Пе\u{308}тр"],
        &["Οδυσσεύς", "ΟΔΥΣΣΕΥΣ", "οδυσσευσ", "Ὀδυσσεύς"],
        &["محمد", "مُحَمَّد", "محـمد", "\u{fee3}\u{fea4}\u{fee4}\u{feaa}", "\u{200f}محمد"],
        &["علي", "علی", "على"],
        &["שלום", "שָׁלוֹם", "שלומ"],
        &["प्रिया", "प्\u{200d}रिया"],
        &["\u{95b}ारा", "ज\u{93c}ारा", "जारा"],
        &["สมชาย"],
        &["น้ำ", "น้\u{e4d}\u{e32}"],
        &["さくら", "サクラ", "ｻｸﾗ"],
        &["ガク", "カ\u{3099}ク", "ｶﾞｸ"],
        &["민수", "\u{1106}\u{1175}\u{11ab}\u{1109}\u{116e}"],
        &["민지"],
        &["\u{585a}本", "\u{fa10}本"],
        &["𠮷田"],
        &["გიორგი", "ᲒᲘᲝᲠᲒᲘ"],
        &["Łukasz", "LUKASZ"],
        &["Işık", "IŞIK", "İŞİK", "i\u{307}şi\u{307}k", "isik"],
        &["Nguyễn Đức", "nguye\u{302}\u{303}n\u{a0}duc", "ＮＧＵＹＥＮ\u{3000}ＤＵＣ"],
        &["Søren", "soren", "ſoren"],
        &["Straße", "STRAẞE", "strasse"],
        &["Æsa", "aesa"],
        &["O’Brien", "OʼBrien", "o'brien", "O\u{ad}Brien\u{200b}", "\u{feff}obrien", "obrien🙂", "obrien…"],
        &["17", "１７", "١٧", "۱۷", "१७", "๑๗", "1٧", "𝟏𝟕", "１７．０", "١٧٫٥", "170e−1", "０ｘ１１"],
    ];
    let mut seen = BTreeSet::new();
    for &group in groups {
        let first = key(group[0]).unwrap();
        assert!(seen.insert(first), "{group:?}");
        for value in group {
            assert_eq!(key(value), Ok(first), "{value:?}");
        }
    }
}

#[test]
fn a_value_that_applications_read_in_different_ways_has_no_key() {
    for value in
        ["a½", "a™", "a²", "Ⅶ", "ᾳ", "a\0", "a\u{85}", "a\u{e000}", "a\u{378}", "%ff", "％61", "%６1"]
    {
        assert_eq!(key(value), Err(Reason::Characters), "{value:?}");
    }
    for value in ["", "-", "🙂", "\u{200b}", "..", "a/..", "a/．．/b", "a/‥", "1..5", &"a".repeat(8193)]
    {
        assert_eq!(key(value), Err(Reason::Value), "{value:?}");
    }
    assert!(key(&"a".repeat(8192)).is_ok());
}

#[test]
fn ordinary_requests_that_level_13_runs_alone_have_a_key() {
    let members: String = (0..2000).map(|number| format!(r#""m{number}": 0, "#)).collect();
    for command in [
        post("/threads/%D9%A7", &[], ""),
        post("/mcp", &[("x-session", "７")], ""),
        post("/runs", &[], r#"{"config": {"id": "\u0667"}}"#),
        post("/threads/7/files/docs%2Fa.txt", &[], ""),
        post("/threads/7/notes/why%3F", &[], ""),
        post("/threads/7/notes;v=1", &[], ""),
        typed(FORM, "/threads/7", "payment_method=card"),
        typed("application/json; charset=utf8", "/runs", BODY),
        typed("application/json; charset=ISO-8859-1", "/runs", BODY),
        post("/runs", &[], r#"{"config": {"id": 7, "a": 1, "A": 2}}"#),
        post("/runs", &[], &format!(r#"{{{members}"config": {{"id": 7}}}}"#)),
    ] {
        assert_eq!(key_of(&command), key("7"), "{command:?}");
        assert_eq!(super::settings().key_of(&command), None, "{command:?}");
    }
}

#[test]
fn an_ambiguous_path_has_no_key_for_writes_or_reads() {
    for (target, reason) in [
        ("/threads", Reason::Missing),
        ("/threads/", Reason::Missing),
        ("/threads//7", Reason::Path),
        ("/threads/7%2F8", Reason::Path),
        ("/threads/7%252f8/runs", Reason::Path),
        ("/threads/7／8", Reason::Path),
        ("/threads/7\\8", Reason::Path),
        ("/threads/7;v=1", Reason::Path),
        ("/threads/7;v=1/runs", Reason::Path),
        ("/threads/7%3Fa", Reason::Path),
        ("/threads/7/．．/8", Reason::Path),
        ("/threads/7/..;", Reason::Path),
        ("/threads/7/a%2F..%2F..%2F8", Reason::Path),
        ("/threads/7/..;%2F8", Reason::Path),
        ("/threads/7/a;b%2Fc", Reason::Path),
        ("/v1/data/users%2F7", Reason::Prefix),
        ("/threads/7:cancel", Reason::Segment),
        ("/threads/7：ｃancel", Reason::Segment),
        ("/threads/7?%5Fmethod=DELETE", Reason::Method),
        ("/Threads/7", Reason::Prefix),
        ("/threadſ/7", Reason::Prefix),
        ("/threads/ｓｅａｒｃｈ", Reason::Rule),
        ("/threads/%C5%BFe%E2%80%8Barch", Reason::Rule),
        ("/threads/search’s", Reason::Rule),
        ("/threads/search%2Fall", Reason::Rule),
    ] {
        assert_eq!(key_of(&post(target, &[], "")), Err(reason), "{target}");
        assert_eq!(settings().key_of_read(target, &HeaderMap::new()), None, "{target}");
    }
}

#[test]
fn an_ambiguous_method_header_or_body_has_no_key() {
    let multipart = "Content-Disposition: form-data; name=\"_method\"";
    for (command, reason) in [
        (typed(FORM, "/threads/7", "_method=DELETE"), Reason::Method),
        (typed(FORM, "/threads/7", "payment_method=card&%5Fmethod=DELETE"), Reason::Method),
        (typed("multipart/form-data; boundary=b", "/threads/7", multipart), Reason::Method),
        (post("/mcp", &[], ""), Reason::Missing),
        (post("/mcp", &[("x-session", "7, 8")], ""), Reason::Header),
        (typed("text/plain", "/runs", BODY), Reason::Json),
        (typed("application/json; charset=iso-8859-1", "/runs", r#"{"config": {"id": "é"}}"#), Reason::Json),
        (post("/runs?config=8", &[], BODY), Reason::Json),
        (post("/runs", &[], r#"{"config": {"id": 7, "id": 8}}"#), Reason::Json),
        (post("/runs", &[], r#"{"config": {"İD": 8, "id": 7}}"#), Reason::Json),
        (post("/runs", &[], r#"{"config": {"id": 7}, "config\u0000": {"id": 8}}"#), Reason::Json),
        (post("/runs", &[], r#"{"config": 7}"#), Reason::Missing),
        (post("/runs", &[], r#"{"config": {"id": null}}"#), Reason::Missing),
        (post("/runs", &[], r#"{"config": {"id": "\ud800"}}"#), Reason::Characters),
    ] {
        assert_eq!(key_of(&command), Err(reason), "{command:?}");
    }
}

#[test]
fn a_prefix_may_be_in_any_script_and_a_refusal_names_its_rule() {
    let rule = |prefix: &str, key| KeyRule::new(vec!["POST".into()], prefix.into(), key);
    let rules = vec![rule("/чат/поиск", None), rule("/чат", Some(KeySource::Segment(2)))];
    let settings = Concurrency { rules, ..settings() };
    let key_of = |target| settings.try_key_of(&post(target, &[], ""));
    assert_eq!(key_of("/%D1%87%D0%B0%D1%82/7").ok(), key("7").ok());
    assert_eq!(settings.key_of_read("/%D1%87%D0%B0%D1%82/٧", &HeaderMap::new()), key("7").ok());
    assert_eq!(key_of("/чат/ПОИСК"), Err(NoKey { reason: Reason::Rule, rule: Some(0) }));
    assert_eq!(key_of("/ЧАТ/7"), Err(NoKey { reason: Reason::Prefix, rule: Some(1) }));
    assert_eq!(key_of("/other"), Err(NoKey { reason: Reason::Rule, rule: None }));
}

proptest! {
    #[test]
    fn an_ascii_value_keeps_the_key_that_level_13_gives_it(value in "[ -$&-~]{0,40}|[0-9a-fx.-]{0,40}") {
        if let Some(old) = Key::of(&value) {
            prop_assert_eq!(key(&value), Ok(old));
        }
    }

    #[test]
    fn case_never_changes_a_key(value in "[a-zA-Z0-9 .À-ɏΆ-ώЀ-ԯԱ-ևḀ-ỿ]{0,20}") {
        let keys: BTreeSet<_> =
            [value.to_uppercase(), value.to_lowercase(), value].iter().filter_map(|text| key(text).ok()).collect();
        proptest::prop_assert!(keys.len() <= 1);
    }
}
