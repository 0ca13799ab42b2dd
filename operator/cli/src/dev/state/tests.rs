//! Tests that the state directories of every format open with all their content.

use serde_json::{Value, json};

use super::*;

/// `decree.json` in formats 1 to 7, without its whitespace.
const FIXTURES: [&str; 7] = [
    r#"{"format":1,"id":"dev-0a1b2c3d","engine":"dev","class":"app","peerPorts":[7001,7002],"skipped":[5]}"#,
    r#"{"format":2,"id":"dev-0a1b2c3d","engine":"dev","class":"a","classes":{"a":1,"b":1},"peerPorts":[7001,7002],
        "skipped":[],"acceptedReplay":9}"#,
    r#"{"format":3,"id":"dev-0a1b2c3d","engine":"dev","class":"app","peerPorts":[7001],"skipped":[],
        "import":{"id":"e","firstPosition":1000,"complete":true}}"#,
    r#"{"format":4,"id":"dev-0a1b2c3d","engine":"dev","class":"a","classes":{"a":1,"b":1},"wasAlone":true,
        "peerPorts":[7001,7002],"skipped":[],
        "import":{"id":"e","firstPosition":1000,"complete":true,"subscriptionsResumed":true}}"#,
    r#"{"format":5,"id":"dev-0a1b2c3d","engine":"dev","class":"a","classes":{"a":1,"b":1},"peerPorts":[7001,7002],
        "skipped":[5],"unaffected":{"5":["b"]}}"#,
    r#"{"format":6,"id":"dev-0a1b2c3d","engine":"dev","class":"app","peerPorts":[7001],"skipped":[],"generator":4}"#,
    r#"{"format":7,"id":"dev-0a1b2c3d","engine":"dev","class":"app","peerPorts":[7001],"skipped":[],"generator":7}"#,
];

/// Loads `decree.json`, and returns what a run would store.
fn reload(content: &str) -> Result<Value> {
    let root = tempfile::tempdir()?;
    fs::write(root.path().join(SAVED), content)?;
    Ok(json!(read(root.path(), false)?))
}

#[test]
fn every_format_keeps_its_content_its_generator_and_its_defaults() {
    let conversions = [
        (6, 2, false),
        (6, 2, false),
        (6, 2, false),
        (6, 2, false),
        (6, 2, false),
        (6, 4, false),
        (7, 7, true),
    ];
    for (fixture, (format, generator, has_defaults)) in FIXTURES.into_iter().zip(conversions) {
        let mut expected: Value = serde_json::from_str(fixture).unwrap();
        expected["format"] = json!(format);
        expected["generator"] = json!(generator);
        let without_defaults = expected.to_string();
        expected["defaults"] = json!({"compareFiles": has_defaults, "readYourWrites": has_defaults});
        for stored in [fixture, &expected.to_string(), &without_defaults] {
            assert_eq!(reload(stored).unwrap(), expected, "{stored}");
        }
    }
}

#[test]
fn stored_defaults_take_precedence_over_the_format() {
    let mut stored: Value = serde_json::from_str(FIXTURES[6]).unwrap();
    stored["defaults"] = json!({"compareFiles": false, "readYourWrites": true});
    assert_eq!(reload(&stored.to_string()).unwrap(), stored);
}

#[test]
fn an_unknown_format_is_refused() {
    for format in [r#""format":0"#, r#""format":8"#, r#""other":7"#] {
        let error = reload(&FIXTURES[6].replace(r#""format":7"#, format)).unwrap_err();
        assert!(error.to_string().contains("not one that this version"), "{error}");
    }
}

#[test]
fn a_hook_that_was_stored_without_a_generator_has_generator_2() {
    let spec = |hook: Value| json!({"agents": [{"app": {"deterministic": hook}}, {"app": {}}]});
    for (stored, expected) in [(json!({}), 2), (json!({"generator": 4}), 4)] {
        let migrated = migrate::spec(spec(stored).to_string().as_bytes());
        assert_eq!(migrated, Some(spec(json!({"generator": expected}))));
    }
}
