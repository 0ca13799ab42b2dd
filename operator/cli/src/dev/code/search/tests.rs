//! Tests which files count as code in projects of each kind.

use super::*;

const UNRELATED: [(&str, &str); 12] = [
    ("README.md", "Run app.py"),
    ("notes.txt", ""),
    ("engine.yaml", ""),
    ("test_app.py", "import app"),
    ("app.test.js", ""),
    ("tests/helpers.py", ""),
    ("src/test/java/Fixture.java", ""),
    ("docs/conf.py", ""),
    ("orders.csv", ""),
    ("node_modules/express/index.js", ""),
    ("env/pyvenv.cfg", ""),
    ("env/lib/rules.py", ""),
];

/// Creates `files` and the unrelated ones, and returns the names of those that count for `command`.
fn code(command: &str, files: &[(&str, &str)]) -> String {
    let directory = tempfile::tempdir().unwrap();
    let project = directory.path().canonicalize().unwrap();
    for (name, content) in UNRELATED.iter().chain(files) {
        let path = project.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
    let writable = Writable::of_project(&project, &[project.join("shared.json")]).unwrap();
    let found = find(&project, &shlex::split(command).unwrap(), &writable);
    let names = found.iter().filter_map(|file| file.strip_prefix(&project).ok()?.to_str());
    names.collect::<Vec<_>>().join(" ")
}

#[test]
fn a_script_leads_to_its_lazy_imports_and_packages_but_not_to_other_scripts() {
    let files = [
        (
            "app.py",
            "import ab_test\ndef post():\n    import rules  # see README.md, engine.yaml and the tests",
        ),
        ("ab_test.py", ""),
        ("rules.py", "import http.client\nfrom cache.store import fee\nget('/loadgen', 'http://loadgen/a')"),
        ("cache/store.py", ""),
        ("cache/tests.py", ""),
        ("cache/entry.json", ""),
        ("loadgen.py", "import app"),
        ("client.py", ""),
    ];
    for command in ["python3 app.py", "env A=1 uvicorn app:api", "sh -c 'exec python3 -m app'"] {
        assert_eq!(code(command, &files), "ab_test.py app.py cache/store.py rules.py", "{command}");
    }
}

#[test]
fn a_computed_import_leads_to_every_source_beside_it() {
    for (main, source) in [
        ("app.py", "importlib.import_module(f'fee_{kind}')"),
        ("app.py", "__import__('fee_' + kind)"),
        ("app.js", "await import(`./fee_${kind}.js`)"),
    ] {
        let files = [(main, source), ("fee_card.py", ""), ("fee_card.js", "")];
        assert_eq!(code(&format!("runner {main}"), &files), format!("{main} fee_card.js fee_card.py"));
    }
}

#[test]
fn a_prompt_counts_but_data_logs_caches_and_written_files_do_not() {
    let source = r#"
PROMPT = open("prompt.txt").read()
STATS = "stats.json"
def post():
    open(f"prompts/{name}.md"), open("orders.csv"), open("shared.json"), open("cache/a.json"), open("log.txt")
    open("started.txt", "w").write("now")
    json.dump(counts, open(STATS, "w"))
    open("app.log", "a").write(PROMPT)
"#;
    let names = "prompt.txt prompts/a.md stats.json shared.json cache/a.json log.txt started.txt app.log shop.db .env";
    let mut files: Vec<_> = names.split(' ').map(|name| (name, "")).collect();
    files.push(("app.py", source));
    assert_eq!(code("python3 app.py --log=app.log shop.db", &files), ".env app.py prompt.txt prompts/a.md");
}

#[test]
fn a_launcher_leads_to_all_sources_and_a_built_script_only_to_its_own() {
    let files = [
        ("package.json", ""),
        ("start.sh", "exec npm start"),
        ("src/main.ts", ""),
        ("src/pages/[id].tsx", ""),
        ("dist/main.js", "require('./fee-rules.service')"),
        ("dist/fee-rules.service.js", ""),
    ];
    assert_eq!(code("npm start", &files), "src/main.ts src/pages/[id].tsx");
    assert_eq!(code("sh start.sh", &files), "src/main.ts src/pages/[id].tsx start.sh");
    let built = [files[0], files[4], files[5]];
    assert_eq!(code("node dist/main.js", &built), "dist/fee-rules.service.js dist/main.js");
}

#[test]
fn java_counts_what_it_runs() {
    let files = [
        ("pom.xml", ""),
        ("lib/json.jar", "\0"),
        ("src/main/java/Shop.java", ""),
        ("src/main/resources/application.yaml", ""),
        ("target/classes/Shop$1.class", "\0"),
        ("target/shop.jar", "\0"),
    ];
    assert_eq!(code("java -jar target/shop.jar", &files), "target/shop.jar");
    assert_eq!(
        code("java -cp 'target/classes:lib/*' a.Main", &files),
        "lib/json.jar target/classes/Shop$1.class"
    );
    assert_eq!(
        code("build-tool spring-boot:run", &files),
        "lib/json.jar src/main/java/Shop.java src/main/resources/application.yaml"
    );
}

#[test]
fn a_binary_counts_with_the_files_that_its_command_names_but_not_with_its_sources() {
    let files = [("shop", "\x7fELF\0"), ("main.go", ""), ("limits", ""), ("hooks/fee.lua", "")];
    assert_eq!(code("./shop --limits=limits --hooks hooks --base /", &files), "hooks/fee.lua limits shop");
}
