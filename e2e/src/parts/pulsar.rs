//! Pulsar: the jars that `e2e/parts/pulsar/pom.xml` names, and the files that a test broker starts with.

use std::process::Command;

use anyhow::{Context, Result};

use super::cache::{BuildContext, Recipe};

pub(super) fn recipe() -> Recipe {
    let files = vec![
        ("pom.xml", include_str!("../../parts/pulsar/pom.xml")),
        ("settings.xml", include_str!("../../parts/pulsar/settings.xml")),
        ("standalone.conf", include_str!("../../parts/pulsar/standalone.conf")),
        ("java.options", include_str!("../../parts/pulsar/java.options")),
        ("UnregisterBookie.java", include_str!("../../parts/pulsar/UnregisterBookie.java")),
        ("log4j2.properties", include_str!("../../parts/pulsar/log4j2.properties")),
        ("token", include_str!("../../parts/pulsar/token")),
    ];
    Recipe { name: "pulsar", version: "4.0.7", files, flags: Vec::new() }
}

pub(super) fn build(context: &BuildContext<'_>) -> Result<()> {
    context.run(
        Command::new("mvn")
            .args(["--batch-mode", "--global-settings", "settings.xml", "dependency:copy-dependencies"])
            .arg(format!("-DoutputDirectory={}", context.output.display()))
            .current_dir(context.source),
    )?;
    for file in ["standalone.conf", "java.options", "UnregisterBookie.java", "log4j2.properties", "token"] {
        std::fs::copy(context.source.join(file), context.output.join(file))
            .with_context(|| format!("copy {file}"))?;
    }
    Ok(())
}
