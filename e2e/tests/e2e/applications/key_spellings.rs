//! Compares keys with the case mappings, normal forms and digits of Python and Node, for every character.

use std::path::Path;
use std::process::Command as Process;

use anyhow::{Result, ensure};
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use decree_wire::command::Command;
use decree_wire::key::{Concurrency, PARTITION_KEY};

use super::run;

/// Each script prints a JSON array for each character that has other spellings: the character, and then those.
const PYTHON: &str = r#"
import json, unicodedata as u
for c in map(chr, range(0x80, 0x110000)):
    if u.category(c) not in ("Cn", "Co", "Cs"):
        forms = [u.normalize(form, c) for form in ("NFC", "NFD", "NFKC", "NFKD")]
        bare = "".join(part for part in forms[3] if u.category(part) not in ("Mn", "Cf"))
        digit = str(int(c)) if c.isdecimal() else c
        others = {*forms, bare, digit, c.casefold(), c.lower(), c.upper(), c.title(), c.strip(), forms[2].casefold()}
        if others != {c}:
            print(json.dumps([c, *others]))
"#;
const NODE: &str = r#"
const lines = [];
for (let code = 0x80; code < 0x110000; code++) {
  const c = String.fromCodePoint(code);
  if (/[\p{Cn}\p{Co}\p{Cs}]/u.test(c)) continue;
  const forms = ["NFC", "NFD", "NFKC", "NFKD"].map((form) => c.normalize(form));
  const locales = /\p{Cased}/u.test(c) ? ["en", "tr", "lt", "el"] : [];
  const cases = locales.flatMap((locale) => [c.toLocaleLowerCase(locale), c.toLocaleUpperCase(locale)]);
  const bare = forms[1].replace(/[\p{M}\p{Default_Ignorable_Code_Point}]/gu, "");
  const all = new Set([c, ...forms, ...cases, bare, c.trim()]);
  if (all.size > 1) lines.push(JSON.stringify([...all]));
}
console.log(lines.join("\n"));
"#;

fn check_spellings(peer: &mut Process) -> Result<()> {
    let mut concurrency = Concurrency::new(8);
    concurrency.any_script = true;
    let key = |text: &String| {
        let extensions = [(PARTITION_KEY.to_owned(), format!("x{text}x"))].into();
        concurrency.key_of(&Command { extensions, ..Command::default() })
    };
    let mut compared = 0;
    for line in run(peer)?.lines() {
        let spellings: Vec<String> = serde_json::from_str(line)?;
        let Some(first) = spellings.first().and_then(key) else { continue };
        ensure!(spellings.iter().filter_map(key).all(|other| other == first), "the keys of {line} differ");
        compared += 1;
    }
    ensure!(compared > 18_000, "only {compared} of these characters have a key");
    Ok(())
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn what_python_takes_for_one_character_has_one_key() -> Result<()> {
    check_spellings(Process::new("timeout").args(["600", "python3", "-c", PYTHON]))
}

#[test]
#[ignore = "needs Node: cargo verify"]
fn what_node_takes_for_one_character_has_one_key() -> Result<()> {
    check_spellings(Process::new("timeout").args(["600", "node", "-e", NODE]))
}

#[test]
#[ignore = "needs ruff and mypy: cargo verify"]
fn the_generator_of_the_table_passes_the_linter_and_the_type_checker() -> Result<()> {
    let parts = Parts::locate()?;
    parts.ensure_python_tools(&Progress::new())?;
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crds/wire/src/key/characters.py");
    run(Process::new(parts.python_tools.join("bin/ruff")).args(["check", "--no-cache"]).arg(&script))?;
    let mut mypy = Process::new("python3");
    mypy.args(["-m", "mypy", "--strict"]).arg(&script).env("PYTHONPATH", &parts.python_tools);
    run(mypy.envs(parts.mypy_cache("key-spellings"))).map(drop)
}
