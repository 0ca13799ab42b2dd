//! Writes a program's software bill of materials (SBOM), in CycloneDX 1.5 JSON.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::bundled;
use crate::dependencies::{Package, Program};

/// Writes the SBOM to `out` and returns its name.
pub(crate) fn write(Program { root, graph }: &Program, out: &Path) -> Result<String> {
    let mut components = BTreeMap::new();
    let mut dependencies = Vec::new();
    for (package, direct) in graph {
        let mut depends_on: Vec<String> = direct.iter().map(package_url).collect();
        for library in bundled::libraries(package)? {
            let url = format!("pkg:github/{}/{}@v{}", library.owner, library.name, library.version);
            components.insert(url.clone(), component(&url, library.name, &library.version, library.license));
            depends_on.push(url);
        }
        let url = package_url(package);
        components.insert(url.clone(), component(&url, &package.name, &package.version, &package.license()?));
        dependencies.push(json!({"ref": url, "dependsOn": depends_on}));
    }
    let mut program = components.remove(&package_url(root)).context("find the program's own package")?;
    program["type"] = json!("application");
    let components: Vec<Value> = components.into_values().collect();
    let sbom = json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": program},
        "components": components,
        "dependencies": dependencies,
    });
    let name = format!("{}-{}.cdx.json", root.name, root.version);
    fs::write(out.join(&name), format!("{sbom:#}\n")).with_context(|| format!("write {name}"))?;
    Ok(name)
}

fn component(url: &str, name: &str, version: &str, license: &str) -> Value {
    json!({
        "type": "library", "bom-ref": url, "purl": url, "name": name, "version": version,
        "licenses": [{"expression": license}],
    })
}

/// Decree's own crates are `generic`, so that scanners do not mistake them for crates on crates.io.
fn package_url(package: &Package) -> String {
    let kind = if package.source.is_some() { "cargo" } else { "generic" };
    format!("pkg:{kind}/{}@{}", package.name, package.version.replace('+', "%2B"))
}
