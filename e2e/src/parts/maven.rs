//! Parts that Maven fetches or builds: Kafka with its tools, the recipes' libraries and a Quarkus service.

use std::process::Command;

use anyhow::{Context, Result};

use super::cache::{BuildContext, Recipe};

pub(super) fn kafka_recipe() -> Recipe {
    let files = vec![("pom.xml", include_str!("../../parts/kafka/pom.xml"))];
    Recipe { name: "kafka", version: "4.1.1", files, flags: Vec::new() }
}

pub(super) fn frameworks_recipe() -> Recipe {
    let files = vec![("pom.xml", include_str!("../../../docs/examples/recipes/pom.xml"))];
    Recipe { name: "java-frameworks", version: "1", files, flags: Vec::new() }
}

pub(super) fn quarkus_recipe() -> Recipe {
    let files = vec![
        ("pom.xml", include_str!("../../parts/quarkus/pom.xml")),
        ("Orders.java", include_str!("../../parts/quarkus/Orders.java")),
    ];
    Recipe { name: "quarkus", version: "3.33.2", files, flags: Vec::new() }
}

pub(super) fn build_quarkus(context: &BuildContext<'_>) -> Result<()> {
    context.run(Command::new("mvn").args(["--batch-mode", "package"]).current_dir(context.source))?;
    std::fs::rename(context.source.join("target/quarkus-app"), context.output.join("quarkus-app"))
        .context("move the Quarkus service into the part")
}

/// Copies the jars that the recipe's `pom.xml` names.
pub(super) fn build(context: &BuildContext<'_>) -> Result<()> {
    context.run(
        Command::new("mvn")
            .args(["--batch-mode", "dependency:copy-dependencies"])
            .arg(format!("-DoutputDirectory={}", context.output.display()))
            .current_dir(context.source),
    )
}
