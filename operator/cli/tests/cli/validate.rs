//! `decree validate`, and how manifests are read.

use std::path::Path;

use serde_json::{Value, json};

use crate::support::{ENGINE, run};

const GROUP: &str =
    "{apiVersion: decree.dev/v1alpha1, kind: ConsensusGroup, metadata: {name: g}, spec: {voters: 3}}";

fn validate(content: impl AsRef<[u8]>) -> (i32, String, String) {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("a.yaml"), content).unwrap();
    run(directory.path(), &["validate", "-f", "a.yaml"])
}

#[test]
fn common_encodings_and_yaml_variants_are_accepted() {
    let unrelated =
        "apiVersion: v1\nkind: ConfigMap\ndata: {8080: on}\n---\n# nothing\n---\n- a list\n---\nplain text\n";
    let object: Value = serde_yaml::from_str(ENGINE).unwrap();
    let utf16: Vec<u8> = format!("\u{feff}{ENGINE}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for content in [
        format!("\u{feff}{}", ENGINE.replace('\n', "\r\n")).into_bytes(),
        format!("---\n{unrelated}---\n\u{feff}{ENGINE}---\n").replace('\n', "\r\n").into_bytes(),
        json!({"apiVersion": "v1", "kind": "List", "items": [{"kind": "Service"}, object]})
            .to_string()
            .into_bytes(),
        ENGINE.replace("{port: 8000}", "{<<: {port: 8000}, health: null}").into_bytes(),
        format!("{ENGINE}      isolate: yes\n  quota: {{bytesPerSecond: 65536}}\nstatus: {{old: 1}}\n")
            .into_bytes(),
        utf16,
        format!(
            "{ENGINE}      maxBodySize: 4.194304e+06\n  upstreams:\n  snapshots: {{everyCommands: 1e+06}}\n"
        )
        .into_bytes(),
        ENGINE.replace("8000", "2000.0").into_bytes(),
        ENGINE.replace("8000", "8_000").into_bytes(),
        ENGINE.replacen("credit}", "credit, annotations: {a: '```\t\u{a0}'}}", 1).into_bytes(),
        format!("{{}}\n{object}")
            .replace(r#""metadata":{"#, r#""metadata":{"annotations":{"a":"\ud83d\ude80"},"#)
            .into_bytes(),
    ] {
        let expected = (0, "a.yaml: DecisionEngine credit is valid\n".to_owned(), String::new());
        assert_eq!(validate(&content), expected, "{}", String::from_utf8_lossy(&content));
    }
}

#[test]
fn each_mistake_is_one_error_that_names_the_field() {
    let engine = |from: &str, to: &str| ENGINE.replacen(from, to, 1);
    for (content, expected) in [
        (
            engine("pathPrefix", "pathprefix"),
            "spec.agents[0].replicate.rules[0].pathprefix: unknown field. Did you mean pathPrefix?",
        ),
        (engine("{name: credit}", "{name: credit, lables: {a: b}}"), "metadata.lables: unknown field"),
        (engine("{name: credit}", "{}"), "metadata.name: is required"),
        (engine("{name: credit}", "{name: a.b}"), "metadata.name must be a DNS label"),
        (engine("v1alpha1", "v1"), "apiVersion: must be decree.dev/v1alpha1"),
        (engine("DecisionEngine", "DecisonEngine"), "unknown kind \"DecisonEngine\""),
        (engine("8000", "'8000'"), "spec.agents[0].app.port: must be a 32-bit integer"),
        (engine("8000", "'8_000'"), "spec.agents[0].app.port: must be a 32-bit integer"),
        (
            engine("class: credit", "class: no"),
            "spec.agents[0].class: must be a string. Put the value in quotes",
        ),
        (format!("{ENGINE}      isolate: 'yes'\n"), "isolate: must be true or false"),
        (engine("8000", "8000.5"), "spec.agents[0].app.port: must be a 32-bit integer"),
        (engine("8000", "\u{a0}8000"), "is text with a no-break space"),
        (engine("credit}", "credit, annotations: {team: }}"), "metadata.annotations[team]: has no value"),
        (engine("credit}", "credit, labels: {tier: 1}}"), "metadata.labels[tier]: must be a string"),
        (engine("8000", "70000"), "spec.agents[0].app.port: must be at most 65535"),
        (engine("8000", "7072"), "spec.agents[0].app.port: "),
        (engine("{port: 8000}", "{}"), "spec.agents[0].app.port: is required"),
        (engine("8000", "8000, overdueAfter: 1ms"), "spec.agents[0].app.overdueAfter: "),
        (engine("8000", "8000, overdueAfter: soon"), "spec.agents[0].app.overdueAfter: "),
        (engine("8000", "8000, onPoison: skip"), "onPoison: must be one of \"Halt\", \"Skip\", not \"skip\""),
        (engine("POST", "PO ST"), "methods[1]: \"PO ST\" must match"),
        (engine("POST", "PUT"), "methods[1]: \"PUT\" appears more than once"),
        (engine("  consensusGroup: {name: credit}\n", ""), "one of kafka and consensusGroup is required"),
        (format!("{ENGINE}  quota: {{bytesPerSecond: 1}}\n"), "spec.quota.bytesPerSecond"),
        (format!("{ENGINE}  sidecar: {{resources: {{limits: {{memory: 256MiB}}}}}}\n"), "write 256Mi"),
        (format!("{ENGINE}      maxBodySize: 4MiB\n"), "write 4Mi"),
        (format!("{ENGINE}  snapshots: {{every: 2d}}\n"), "must use the units ms, s, m or h"),
        (GROUP.replace('3', "2"), "spec.voters: "),
        (GROUP.replace("voters: 3", "heartbeatInterval: 1s"), "heartbeatInterval"),
    ] {
        let (code, out, _) = validate(&content);
        let lines: Vec<_> = out.lines().collect();
        assert!(code == 1 && lines.len() == 2 && lines[1].contains(expected), "{expected}:\n{out}");
    }
}

/// The API server and this command have different CEL engines, so every rule must be seen to run here.
#[test]
fn every_rule_accepts_a_valid_value() {
    let engine = "
apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: all}
spec:
  kafka:
    bootstrapServers: ['[::1]:9092', 'kafka-0.kafka:9092']
    tls: {}
    sasl: {mechanism: PLAIN, secret: {name: s}}
    admin: {tls: {}, sasl: {mechanism: PLAIN, secret: {name: s}}}
    topic: {name: t, adopt: true, config: {segment.bytes: '1000000'}}
  failureDetection: {heartbeat: 1.5s, maxLag: 0s}
  conflictFree: {redis: {url: 'redis://r:6379/1'}, aggregateEvery: 1m30s, deliver: {path: /t}}
  upstreams: [{name: u, url: 'https://u/v1', timeout: 2s, breaker: {interval: 0s, timeout: 10s}}]
  telemetry: {otlp: {endpoint: 'http://o:4317'}, sampleRatio: 1}
  snapshots: {every: 1h, trimLog: true, s3: {bucket: bucket, endpoint: 'http://s3'}}
  sidecar: {resources: {limits: {cpu: 1, memory: 1Gi}}}
  agents:
  - {class: a, app: {port: 80, overdueAfter: 24h, health: {path: /h}}, apply: {path: /}, snapshot: {http: {save: /s, load: /l}}}
  - {class: b, app: {port: 80}, replicate: {rules: [{methods: [PUT], pathPrefix: /, compact: true}], service: {name: b}}}
---
apiVersion: decree.dev/v1alpha1
kind: ConsensusGroup
metadata: {name: all}
spec: {voters: 5, electionTimeout: 300ms, heartbeatInterval: 100ms, ingest: {topic: a}, publish: {topic: b}}
";
    let (code, out, _) = validate(engine);
    assert_eq!(code, 0, "{out}");
    assert_eq!(validate(engine.replace("[::1]:9092", "::1")).0, 1);
}

#[test]
fn unreadable_or_irrelevant_input_is_an_error() {
    for (content, expected) in [
        (&b"kind: [DecisionEngine\n"[..], "error: cannot read a.yaml: line 1: unclosed bracket"),
        (b"\xff\x00", "error: cannot read a.yaml: it is not UTF-8 or UTF-16 text"),
        (b"", "error: the manifests contain no DecisionEngine or ConsensusGroup"),
    ] {
        let (code, _, error) = validate(content);
        assert!(code == 1 && error.starts_with(expected), "{error}");
    }
}

#[test]
fn tabs_no_break_spaces_and_fences_are_named() {
    for (content, expected) in [
        (ENGINE.replace("  agents", "\tagents"), "Line 6 is indented with a tab"),
        (format!("```yaml\n{ENGINE}```\n"), "Line 1 is a Markdown fence"),
        (format!("{ENGINE}```\n"), "is a Markdown fence"),
        (ENGINE.replace("class: credit", "class: {{ .Values.name }}"), "Line 7 looks like a template"),
        (ENGINE.replace("kind: ", "kind:\u{a0}"), "Line 2 has a no-break space"),
        (ENGINE.replace("  ", "\u{a0} "), "has a no-break space"),
    ] {
        let (code, _, error) = validate(&content);
        assert!(code == 1 && error.contains(expected), "{expected}: {error}");
    }
}

#[test]
fn the_manifests_in_the_manual_are_valid() {
    let directory = tempfile::tempdir().unwrap();
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let pages = ["", "how-to", "reference"].map(|folder| docs.join(folder).read_dir().unwrap());
    for page in pages
        .into_iter()
        .flatten()
        .flatten()
        .filter(|page| page.path().extension().is_some_and(|extension| extension == "md"))
    {
        let text = std::fs::read_to_string(page.path()).unwrap();
        let blocks = text.split("\n```yaml\n").skip(1).map(|rest| rest.split("```").next().unwrap());
        for (number, block) in
            blocks.enumerate().filter(|(_, block)| block.contains("apiVersion: decree.dev/"))
        {
            std::fs::write(
                directory.path().join(format!("{}-{number}.yaml", page.file_name().display())),
                block,
            )
            .unwrap();
        }
    }
    let (code, out, error) = run(directory.path(), &["validate", "-f", ".", "-o", "json"]);
    assert_eq!(code, 0, "{out}{error}");
    assert!(serde_json::from_str::<Value>(&out).unwrap()["objects"].as_array().unwrap().len() >= 10, "{out}");
}

#[test]
fn a_valid_engine_shows_its_warnings_and_next_due_times() {
    let schedule =
        "{name: a, cron: '*/90 9 */1 * MON', timeZone: Asia/Tokyo, request: {method: psot, path: /}}";
    let (code, out, _) = validate(format!("{}  schedules: [{schedule}]", ENGINE.replace("PUT", "DELTE")));
    assert_eq!(
        (code, out.matches(" Mon 2").count(), out.matches("09:00:00 JST").count()),
        (0, 3, 3),
        "{out}"
    );
    for expected in ["warning: spec.schedules[a].cron", "@every 90m", "mean POST?", "mean DELETE?"] {
        assert!(out.contains(expected), "{expected}: {out}");
    }
}

#[test]
fn a_subscription_to_an_enriching_rule_is_valid_with_a_warning() {
    let engine = ENGINE.replace("pathPrefix: /", "pathPrefix: /, enrich: [{into: /id, generate: UUID}]");
    let subscription = "{name: again, from: {class: credit, pathPrefix: /a}, to: {class: credit, path: /b}}";
    let (code, out, error) = validate(format!("{engine}  subscriptions: [{subscription}]"));
    assert_eq!(code, 0, "{out}{error}");
    assert!(out.contains("warning: spec.subscriptions[again]") && out.contains("recorded calls"), "{out}");
}

#[test]
fn an_exclusion_with_a_pattern_of_a_shell_gets_a_warning() {
    let excluding = |paths: &str| {
        validate(format!(
            "{ENGINE}    snapshot: {{volume: {{name: data, exclude: [{paths}]}}}}\n  snapshots: {{}}\n"
        ))
    };
    let (code, out, error) = excluding("'/*.{log,tmp}'");
    assert!(
        code == 0 && out.contains("warning: spec.agents[credit].snapshot.volume.exclude"),
        "{out}{error}"
    );
    assert!(out.contains(r#"Write "/*.log" and "/*.tmp" instead"#), "{out}");
    assert_eq!(excluding("'/*.log', '/*.tmp'").1, "a.yaml: DecisionEngine credit is valid\n");
}

#[test]
fn a_class_that_would_receive_its_own_calls_gets_a_warning() {
    let billing = "  - {class: billing, app: {port: 8000}, replicate: {service: {name: billing}, \
                   rules: [{methods: [POST], pathPrefix: /}]}}\n  \
                   upstreams: [{name: billing, url: 'http://billing', record: true}]\n";
    let (code, out, error) = validate(format!("{ENGINE}{billing}"));
    assert!(
        code == 0 && out.contains("warning: spec.agents[credit]") && out.contains("receive: {}"),
        "{out}{error}"
    );
    let (_, out, _) = validate(format!("{ENGINE}    receive: {{}}\n{billing}"));
    assert_eq!(out, "a.yaml: DecisionEngine credit is valid\n");
}
