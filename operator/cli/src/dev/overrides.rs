//! Applies the flags that stand for fields of a class, on top of what the manifest says.

use std::time::Duration;

use anyhow::{Result, ensure};
use decree_crds::engine::agents::default_rules;
use decree_wire::file_state::VOLUME;
use serde::Serialize;
use serde_json::{Value, json};

use super::options::SpecFlags;

/// The shortest that the CRD allows, so that a report follows its cause closely.
pub(super) const STATE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// For `--key`, unless the class or `--concurrency` has a value.
const DEFAULT_CONCURRENCY: u32 = 64;
/// The fields of `app.deterministic` that belong to one runtime.
const RUNTIME_FIELDS: [&str; 3] = ["pythonPath", "nodeOptions", "javaToolOptions"];
/// The fields of `app` that turn on a state check.
const STATE_CHECK_FIELDS: [&str; 2] = ["stateCheck", "volumeCheck"];

/// Whether any of these flags is given.
pub(super) fn are_set(options: &SpecFlags) -> bool {
    let SpecFlags { deterministic, state_check, store_header, digest_ignore, except, .. } = options;
    let extends_lists = !(store_header.is_empty() && digest_ignore.is_empty() && except.is_empty());
    deterministic.is_some()
        || state_check.is_some()
        || options.handover
        || options.first_pod
        || options.pin_sqlite
        || options.key.is_some()
        || options.concurrency.is_some()
        || !options.cancel.is_empty()
        || options.cancel_on_disconnect.is_some()
        || extends_lists
        || !options.drop_header.is_empty()
        || !options.pass_through.is_empty()
        || !options.state_check_ignore.is_empty()
        || !options.snapshot_exclude.is_empty()
}

/// `class` is a valid entry of `spec.agents`. Lists are extended, and other fields are replaced.
pub(super) fn apply(options: &SpecFlags, class: &mut Value) -> Result<()> {
    if let Some(runtime) = options.deterministic {
        let hook = &mut class["app"]["deterministic"];
        let runtime = json!(runtime.to_string());
        if let Some(fields) = hook.as_object_mut().filter(|fields| fields.get("runtime") != Some(&runtime)) {
            fields.retain(|name, _| !RUNTIME_FIELDS.contains(&name.as_str()));
        }
        hook["runtime"] = runtime;
    }
    for (flag, is_set, field, value) in [
        ("--handover", options.handover, "strategy", "Handover"),
        ("--first-pod", options.first_pod, "initialState", "FirstPod"),
    ] {
        if is_set {
            ensure!(
                class.get("snapshot").is_some_and(Value::is_object),
                "{flag} needs a snapshot of the application's state. In decree dev, pass --state-in-dir. Otherwise pass \
                 a manifest with spec.snapshots, and with snapshot.http or snapshot.volume in the class, with -f."
            );
            class["rollout"][field] = json!(value);
        }
    }
    if let Some(path) = &options.state_check {
        if let Some(app) = class["app"].as_object_mut() {
            app.retain(|name, _| !STATE_CHECK_FIELDS.contains(&name.as_str()));
        }
        if path == VOLUME {
            class["app"]["volumeCheck"] = json!({});
        } else {
            class["app"]["stateCheck"] = json!({"path": path, "every": format!("{STATE_CHECK_INTERVAL:?}")});
        }
    }
    if !options.state_check_ignore.is_empty() {
        compare_files_by_default(class);
        ensure!(has_state_check(class), "--state-check-ignore needs --state-check PATH");
        extend(&mut class["app"]["stateCheckIgnore"], &options.state_check_ignore);
    }
    if !options.snapshot_exclude.is_empty() {
        extend(&mut snapshot_volume(class, "--snapshot-exclude")?["exclude"], &options.snapshot_exclude);
    }
    if options.pin_sqlite {
        snapshot_volume(class, "--pin-sqlite")?["pinSqlite"] = json!(true);
    }
    if let Some(limit) = options.concurrency {
        let mode = if class["replicate"].is_object() { "replicate" } else { "apply" };
        class[mode]["concurrency"] = json!(limit);
    }
    let Some(replicate) = class.get_mut("replicate").filter(|replicate| replicate.is_object()) else {
        ensure!(
            options.key.is_none(),
            "with apply, the key is the attribute partitionkey. Pass --concurrency without --key."
        );
        for (flag, is_set) in [
            ("--store-header", !options.store_header.is_empty()),
            ("--drop-header", !options.drop_header.is_empty()),
            ("--pass-through", !options.pass_through.is_empty()),
            ("--digest-ignore", !options.digest_ignore.is_empty()),
            ("--except", !options.except.is_empty()),
            ("--cancel", !options.cancel.is_empty()),
            ("--cancel-on-disconnect", options.cancel_on_disconnect.is_some()),
        ] {
            ensure!(!is_set, "{flag} needs a class with replicate, and this one has apply");
        }
        return Ok(());
    };
    extend(&mut replicate["storeHeaders"], &options.store_header);
    if !options.drop_header.is_empty() {
        extend(&mut replicate["dropHeaders"], &options.drop_header);
    }
    if !options.pass_through.is_empty() {
        extend(&mut replicate["passThrough"], &options.pass_through);
    }
    if replicate["rules"].is_null() {
        replicate["rules"] = json!(default_rules());
    }
    if options.key.is_some() && replicate["concurrency"].is_null() {
        replicate["concurrency"] = json!(DEFAULT_CONCURRENCY);
    }
    if let Some(rules) = replicate["rules"].as_array_mut() {
        for rule in &options.cancel {
            add_canceling_rule(rules, json!(rule));
        }
    }
    for rule in replicate["rules"].as_array_mut().into_iter().flatten() {
        if let Some(grace) = &options.cancel_on_disconnect {
            rule["cancelOnDisconnect"] = json!(grace);
        }
        extend(&mut rule["digestIgnore"], &options.digest_ignore);
        extend(&mut rule["except"], &options.except);
        if let Some(key) = &options.key {
            rule["key"] = json!(key);
        }
        ensure!(
            options.cancel.is_empty() || rule["cancels"] != true || rule["key"].is_object(),
            "--cancel needs --key, which says whose commands to cancel"
        );
    }
    Ok(())
}

/// The first matching rule decides, so this one goes first, unless the class has it already.
fn add_canceling_rule(rules: &mut Vec<Value>, rule: Value) {
    let is_same = |other: &Value| ["methods", "pathPrefix"].iter().all(|field| other[field] == rule[field]);
    let index = rules.iter().position(is_same);
    if index.is_none() {
        rules.insert(0, rule);
    }
    rules[index.unwrap_or(0)]["cancels"] = json!(true);
}

/// The class's `snapshot.volume`, which `flag` needs.
fn snapshot_volume<'a>(class: &'a mut Value, flag: &str) -> Result<&'a mut Value> {
    let volume = class.pointer_mut("/snapshot/volume").filter(|volume| volume.is_object());
    volume.ok_or_else(|| {
        anyhow::anyhow!("{flag} needs a class with snapshot.volume. In decree dev, pass --state-in-dir.")
    })
}

/// Applies `--allow-direct` to every class of `spec` that has a hook.
pub(super) fn allow_direct(options: &SpecFlags, spec: &mut Value) {
    let classes = spec["agents"].as_array_mut().into_iter().flatten();
    let hooks = classes.filter_map(|class| class.pointer_mut("/app/deterministic"));
    for hook in hooks.filter(|hook| hook.is_object() && !options.allow_direct.is_empty()) {
        extend(&mut hook["allowDirect"], &options.allow_direct);
    }
}

/// Applies `--state-in-dir` to the class at `index`.
pub(super) fn set_state_in_dir(spec: &mut Value, index: usize) {
    if spec["snapshots"].is_null() {
        spec["snapshots"] = json!({});
    }
    let class = &mut spec["agents"][index];
    if class.pointer("/snapshot/volume").is_none() {
        class["snapshot"] = json!({"volume": {"name": "data"}});
    }
}

/// Gives a class with a snapshot volume a state check, unless it has one.
pub(super) fn compare_files_by_default(class: &mut Value) {
    if class.pointer("/snapshot/volume").is_some() && !has_state_check(class) {
        class["app"]["volumeCheck"] = json!({});
    }
}

fn has_state_check(class: &Value) -> bool {
    STATE_CHECK_FIELDS.iter().any(|field| !class["app"][field].is_null())
}

fn extend(list: &mut Value, items: &[impl Serialize]) {
    for item in items.iter().map(|item| json!(item)) {
        match list.as_array_mut() {
            Some(list) if list.contains(&item) => {}
            Some(list) => list.push(item),
            None => *list = json!([item]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::options::Options;

    fn applied(flags: &str, mut class: Value) -> Result<Value> {
        let options = Options::of(&format!("-f x {flags} app").split(' ').collect::<Vec<_>>())?;
        apply(&options.fields, &mut class).map(|()| class)
    }

    #[test]
    fn flags_extend_every_rule_and_replace_single_fields() {
        let class = json!({
            "app": {"deterministic": {"runtime": "Python", "generator": 2, "pythonPath": "/app"}},
            "replicate": {"storeHeaders": ["Cookie"], "rules": [{"digestIgnore": ["/a"]}, {}]},
        });
        let flags = "--deterministic NODE --state-check /all --store-header Cookie --store-header Authorization \
                     --digest-ignore /b --except /method=tools/list,ping --except X-Read=a=b";
        let except =
            json!([{"json": "/method", "in": ["tools/list", "ping"]}, {"header": "X-Read", "in": ["a=b"]}]);
        let expected = json!({
            "app": {"deterministic": {"runtime": "Node", "generator": 2}, "stateCheck": {"path": "/all", "every": "1s"}},
            "replicate": {
                "storeHeaders": ["Cookie", "Authorization"],
                "rules": [{"digestIgnore": ["/a", "/b"], "except": except}, {"digestIgnore": ["/b"], "except": except}],
            },
        });
        assert_eq!(applied(flags, class).unwrap(), expected);
    }

    #[test]
    fn a_flag_for_rules_is_refused_for_a_class_with_apply() {
        let class = json!({"app": {}, "apply": {"path": "/apply"}});
        assert!(applied("--deterministic python", class.clone()).unwrap().get("replicate").is_none());
        let error = applied("--digest-ignore /a", class).unwrap_err();
        assert!(error.to_string().starts_with("--digest-ignore needs a class with replicate"));
    }

    #[test]
    fn a_key_replaces_that_of_every_rule_and_keeps_the_concurrency() {
        let class = applied("--key segment:2", json!({"replicate": {"rules": [{}]}})).unwrap();
        assert_eq!(class["replicate"]["concurrency"], DEFAULT_CONCURRENCY);
        let class = applied("--key json:/id", applied("--concurrency 8", class).unwrap()).unwrap();
        assert_eq!(class["replicate"]["concurrency"], 8);
        assert_eq!(class["replicate"]["rules"][0]["key"], json!({"json": "/id"}));
    }

    #[test]
    fn a_canceling_rule_comes_first_and_needs_a_key() {
        let class = json!({"replicate": {"rules": [{"methods": ["POST"], "pathPrefix": "/"}]}});
        let error = applied("--cancel POST/stop", class.clone()).unwrap_err();
        assert!(error.to_string().starts_with("--cancel needs --key"));
        let flags = "--cancel POST/stop --key segment:2";
        let class = applied(flags, applied(flags, class).unwrap()).unwrap();
        let rules = class["replicate"]["rules"].as_array().unwrap();
        let cancels: Vec<_> = rules.iter().map(|rule| json!([rule["pathPrefix"], rule["cancels"]])).collect();
        assert_eq!(cancels, [json!(["/stop", true]), json!(["/", null])]);
    }

    #[test]
    fn a_class_with_apply_takes_a_concurrency_but_no_key() {
        let class = applied("--concurrency 8", json!({"apply": {}})).unwrap();
        assert_eq!(class, json!({"apply": {"concurrency": 8}}));
        assert!(applied("--key header:A", class).unwrap_err().to_string().contains("partitionkey"));
    }

    #[test]
    fn a_handover_needs_a_snapshot_source_and_keeps_the_timeout() {
        assert!(applied("--handover", json!({})).unwrap_err().to_string().contains("snapshot.http"));
        let class = json!({"snapshot": {"volume": {"name": "data"}}, "rollout": {"timeout": "9s"}});
        assert_eq!(
            applied("--handover", class).unwrap()["rollout"],
            json!({"strategy": "Handover", "timeout": "9s"})
        );
    }

    #[test]
    fn addresses_are_accepted_in_every_class_with_a_hook() {
        let flags =
            Options::of(&["--allow-direct=a_b:443", "--allow-direct=[::1]:25", "app"]).unwrap().fields;
        let class = |hook: Value| json!({"app": {"deterministic": hook}});
        let mut spec = json!({"agents": [class(json!({"allowDirect": ["a_b:443"]})), class(Value::Null)]});
        allow_direct(&flags, &mut spec);
        let expected = [class(json!({"allowDirect": ["a_b:443", "[::1]:25"]})), class(Value::Null)];
        assert_eq!(spec["agents"], json!(expected));
    }

    #[test]
    fn malformed_values_are_refused() {
        for flags in [
            "--deterministic=go",
            "--key=2",
            "--key=segment:0",
            "--key=header:",
            "--key=json:id",
            "--concurrency=0",
            "--state-check=state",
            "--snapshot-exclude=logs",
            "--store-header=a:b",
            "--digest-ignore=elapsed",
            "--except=/method",
            "--except=/method=",
            "--except==a",
            "--except=/a~2=b",
        ] {
            assert!(applied(flags, json!({})).unwrap_err().is::<clap::Error>(), "{flags}");
        }
    }

    #[test]
    fn ignored_fields_of_the_state_are_added_and_need_a_state_check() {
        let class = json!({"app": {"stateCheckIgnore": ["/a"]}});
        assert!(applied("--state-check-ignore /b", class.clone()).is_err());
        let class = applied("--state-check /all --state-check-ignore /b", class).unwrap();
        assert_eq!(class["app"]["stateCheckIgnore"], json!(["/a", "/b"]));
    }

    #[test]
    fn excluded_paths_are_added_and_need_a_volume() {
        assert!(
            applied("--snapshot-exclude /b", json!({})).unwrap_err().to_string().contains("--state-in-dir")
        );
        let class = json!({"snapshot": {"volume": {"name": "data", "exclude": ["/a"]}}});
        let class = applied("--snapshot-exclude /b --state-check-ignore /c", class).unwrap();
        assert_eq!(class["snapshot"]["volume"]["exclude"], json!(["/a", "/b"]));
    }
}
