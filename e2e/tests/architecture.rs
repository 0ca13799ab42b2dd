//! Checks the layout: crates depend only downwards, modules import each other without cycles, and every file is
//! compiled and has a module header.

#![allow(clippy::unwrap_used, clippy::panic)] // in tests, a panic is a failure report

mod architecture {
    pub(crate) mod imports;
    pub(crate) mod log_fields;
    pub(crate) mod tree;
}

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use architecture::imports::{self, Edges};
use architecture::{log_fields, tree};

/// Each crate's name, its folder and the workspace crates that it may depend on.
const CRATES: [(&str, &str, &[&str]); 14] = [
    ("decree-wire", "crds/wire", &[]),
    ("decree-no-schema", "crds/no-schema", &[]),
    ("decree-crds", "crds", &["decree-wire", "decree-no-schema"]),
    ("decree-tls", "sidecar/tls", &[]),
    ("decree-kafka", "sidecar/kafka", &["decree-wire", "decree-tls"]),
    ("decree-pulsar", "sidecar/pulsar", &["decree-wire", "decree-tls"]),
    ("decree-sidecar", "sidecar", &["decree-wire", "decree-tls", "decree-kafka", "decree-pulsar"]),
    ("decree-fuzz", "sidecar/fuzz", &["decree-wire", "decree-sidecar"]),
    (
        "decree-operator",
        "operator",
        &["decree-wire", "decree-crds", "decree-tls", "decree-kafka", "decree-pulsar"],
    ),
    (
        "decree-cli",
        "operator/cli",
        &["decree-wire", "decree-crds", "decree-tls", "decree-operator", "decree-sidecar"],
    ),
    ("decree-simulation", "e2e/simulation", &["decree-wire", "decree-operator", "decree-sidecar"]),
    ("decree-start", "e2e/start", &[]),
    ("decree-bench", "e2e/benches/support", &["decree-wire", "decree-kafka", "decree-e2e"]),
    (
        "decree-e2e",
        "e2e",
        &[
            "decree-start",
            "decree-wire",
            "decree-crds",
            "decree-tls",
            "decree-kafka",
            "decree-pulsar",
            "decree-bench",
        ],
    ),
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate is in the workspace").to_owned()
}

#[test]
fn crates_import_only_downwards() {
    for (name, folder, allowed) in CRATES {
        let manifest = std::fs::read_to_string(root().join(folder).join("Cargo.toml")).unwrap();
        let used: BTreeSet<_> = manifest
            .lines()
            .filter_map(|line| line.split(['.', ' ', '=']).next())
            .filter(|key| key.starts_with("decree-"))
            .collect();
        let forbidden: Vec<_> = used.iter().filter(|key| !allowed.contains(*key)).collect();
        assert!(forbidden.is_empty(), "{name} must not depend on {forbidden:?}");
    }
}

#[test]
fn every_file_is_compiled_and_starts_with_a_module_comment() {
    for (name, folder, _) in CRATES {
        let crate_root = root().join(folder);
        let reachable = tree::reachable(&crate_root);
        for file in tree::files(&crate_root) {
            assert!(reachable.contains(&file), "{}: no `mod` in {name} declares this file", file.display());
            let text = std::fs::read_to_string(&file).unwrap();
            assert!(
                text.starts_with("//! "),
                "{}: the file must start with a `//!` sentence",
                file.display()
            );
        }
    }
}

#[test]
fn modules_import_without_cycles() {
    let mut cycles = Vec::new();
    for (name, folder, _) in CRATES {
        for entry in tree::entry_points(&root().join(folder)) {
            let edges = imports::edges(&tree::modules(&entry));
            cycles.extend(cycle(&edges).map(|cycle| format!("{name}: {}", cycle.join(" -> "))));
        }
    }
    assert!(cycles.is_empty(), "import cycles: {cycles:#?}");
}

/// Two folders can import each other through different files, which the file-level check does not see. The second
/// level keeps siblings such as `controller::engine` and `controller::group` apart.
#[test]
fn top_level_modules_and_their_children_import_without_cycles() {
    for (name, folder, _) in CRATES {
        // The library, or else the binary.
        let edges = imports::edges(&tree::modules(&tree::entry_points(&root().join(folder))[0]));
        for depth in [1, 2] {
            if let Some(cycle) = cycle(&imports::between_siblings(&edges, depth)) {
                panic!("{name}: import cycle between folders: {}", cycle.join(" -> "));
            }
        }
    }
}

/// The table in each program's `lib.rs` lists its modules from the bottom up.
#[test]
fn no_module_imports_one_that_is_listed_after_it() {
    for folder in ["sidecar", "operator", "operator/cli"] {
        let library = root().join(folder).join("src/lib.rs");
        let text = std::fs::read_to_string(&library).unwrap();
        let rows = text.lines().filter(|line| line.starts_with("//! | "));
        let layers: Vec<&str> = rows.filter_map(|row| row.split('`').nth(1)).collect();
        assert!(layers.len() > 1, "{folder} lists no modules");
        let edges = imports::between_siblings(&imports::edges(&tree::modules(&library)), 1);
        for (index, layer) in layers.iter().enumerate() {
            let mut imported = edges.get(*layer).into_iter().flatten();
            let upward = imported.find(|module| !layers[..index].contains(&module.as_str()));
            assert_eq!(upward, None, "{folder}: {layer} imports upward");
        }
    }
}

#[test]
fn unsafe_code_is_in_one_module() {
    let allowing: Vec<_> = CRATES
        .iter()
        .flat_map(|(_, folder, _)| tree::files(&root().join(folder)))
        .filter(|file| !file.ends_with("e2e/tests/architecture.rs"))
        .filter(|file| std::fs::read_to_string(file).unwrap().contains("allow(unsafe_code)"))
        .collect();
    assert!(allowing.len() <= 1, "only one module may allow unsafe code, found {allowing:?}");
    assert!(allowing.iter().all(|file| file.starts_with(root().join("sidecar/kafka"))), "{allowing:?}");
}

/// The JSON format puts an event's fields beside its own keys, and a parser keeps only one value of a repeated key.
#[test]
fn no_log_line_repeats_a_json_key() {
    let reserved = ["timestamp", "level", "message", "target", "span", "spans"];
    for file in CRATES.iter().flat_map(|(_, folder, _)| tree::files(&root().join(folder))) {
        for name in log_fields::names(&std::fs::read_to_string(&file).unwrap()) {
            assert!(!reserved.contains(&name.as_str()), "{}: rename the log field `{name}`", file.display());
        }
    }
}

#[test]
fn the_core_of_the_replica_has_no_async_code_io_or_clock() {
    let replica = root().join("sidecar/src/replica");
    let effects =
        ["async", "await", "tokio", "tracing", "Instant", "SystemTime", "now_ms", "fs", "io", "Mutex"];
    let driver = ["Journal", "ReplicaState", "Dispatcher", "Log", "App", "Snapshots", "Admission"];
    assert_no_word(&replica.join("core"), &[&effects[..], &driver].concat());
}

#[test]
fn observers_reach_neither_the_rest_of_the_replica_nor_each_other() {
    let shared = ["ReplicaState", "Publisher", "Writers", "Progress", "Handle", "Journal"];
    let driver = ["Context", "Pipeline", "Core", "Checkpointer", "Dispatcher", "Log", "App"];
    for module in ["observers", "checks/peers", "checks/replay", "checks/state"] {
        assert_no_word(&root().join("sidecar/src/replica").join(module), &[&shared[..], &driver].concat());
    }

    let mut edges = imports::edges(&tree::modules(&root().join("sidecar/src/lib.rs")));
    edges.retain(|name, _| name.starts_with("replica::observers::"));
    assert!(!edges.is_empty());
    for (observer, imported) in edges {
        assert_eq!(imported.iter().find(|name| name.starts_with("replica::observers")), None, "{observer}");
    }
}

#[test]
fn the_replica_names_no_feature() {
    let mut edges = imports::edges(&tree::modules(&root().join("sidecar/src/lib.rs")));
    assert!(edges.contains_key("features::handover"));
    edges.retain(|name, _| name.starts_with("replica") && !name.ends_with("::tests"));
    assert!(!edges.is_empty());
    for (module, imported) in edges {
        assert_eq!(imported.iter().find(|name| name.starts_with("features")), None, "{module}");
    }
}

#[test]
fn the_context_of_the_replica_has_no_writer() {
    let writers = ["Writer", "Reporter", "Dispatcher", "Checkpointer", "Observers", "mut"];
    assert_no_word(&root().join("sidecar/src/replica/context"), &writers);
}

#[test]
fn the_protocol_neither_reads_the_log_nor_opens_files() {
    assert_no_word(&root().join("sidecar/src/protocol"), &["Log", "Reader", "Follower", "fs", "spawn"]);
}

/// Checks the code of a module and its submodules.
fn assert_no_word(module: &Path, forbidden: &[&str]) {
    let submodules = if module.is_dir() { tree::files(module) } else { Vec::new() };
    for file in submodules.into_iter().chain([module.with_extension("rs")]) {
        let text = std::fs::read_to_string(&file).unwrap();
        let code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
        let mut words = code.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '_'));
        assert_eq!(words.find(|word| forbidden.contains(word)), None, "{}", file.display());
    }
}

#[test]
fn the_lock_file_has_no_second_tls_provider() {
    let lock = std::fs::read_to_string(root().join("Cargo.lock")).unwrap();
    assert!(
        !lock.contains("name = \"aws-lc-sys\""),
        "some dependency pulls aws-lc in; turn its defaults off"
    );
}

#[test]
fn released_images_inherit_no_override_of_the_release_profile() {
    let manifest = std::fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let keys = |profile: &str| -> BTreeSet<&str> {
        let (_, table) = manifest.split_once(&format!("[profile.{profile}.package]\n")).unwrap();
        table.lines().map_while(|line| Some(line.split_once(" = ")?.0)).collect()
    };
    assert!(keys("release").contains("decree-cli.opt-level"));
    assert_eq!(keys("release"), keys("dist"));
}

fn cycle(edges: &Edges) -> Option<Vec<String>> {
    fn visit(
        node: &str,
        edges: &Edges,
        path: &mut Vec<String>,
        done: &mut BTreeSet<String>,
    ) -> Option<Vec<String>> {
        if let Some(start) = path.iter().position(|p| p == node) {
            let mut cycle = path[start..].to_vec();
            cycle.push(node.to_owned());
            return Some(cycle);
        }
        if !done.insert(node.to_owned()) {
            return None;
        }
        path.push(node.to_owned());
        let found = edges.get(node).into_iter().flatten().find_map(|next| visit(next, edges, path, done));
        path.pop();
        found
    }
    let mut done = BTreeSet::new();
    edges.keys().find_map(|start| visit(start, edges, &mut Vec::new(), &mut done))
}

fn graph(pairs: &[(&str, &str)]) -> Edges {
    let mut edges = Edges::new();
    for (from, to) in pairs {
        edges.entry((*from).into()).or_default().insert((*to).into());
    }
    edges
}

#[test]
fn finds_a_cycle_between_files() {
    assert_eq!(cycle(&graph(&[("a", "b"), ("b", "c"), ("a", "c")])), None);
    assert_eq!(cycle(&graph(&[("a", "b"), ("b", "c"), ("c", "b")])).unwrap(), ["b", "c", "b"]);
}

#[test]
fn finds_a_cycle_between_folders_whose_files_have_none() {
    let top = graph(&[("a::x", "b::x"), ("b::y", "a::y"), ("a", "a::x")]);
    assert_eq!(cycle(&top), None);
    assert_eq!(cycle(&imports::between_siblings(&top, 1)).unwrap(), ["a", "b", "a"]);

    let nested = graph(&[("a::b::x", "a::c::x"), ("a::c::y", "a::b::y")]);
    assert_eq!(cycle(&imports::between_siblings(&nested, 1)), None);
    assert_eq!(cycle(&imports::between_siblings(&nested, 2)).unwrap(), ["a::b", "a::c", "a::b"]);
}
