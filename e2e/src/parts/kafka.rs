//! Kafka and its tools: the jars that `e2e/parts/kafka/pom.xml` names.

use std::process::Command;

use anyhow::Result;

use super::cache::{BuildContext, Recipe};

pub(super) fn recipe() -> Recipe {
    let files = vec![("pom.xml", include_str!("../../parts/kafka/pom.xml"))];
    Recipe { name: "kafka", version: "4.1.1", files, flags: Vec::new() }
}

pub(super) fn build(context: &BuildContext<'_>) -> Result<()> {
    context.run(
        Command::new("mvn")
            .args(["--batch-mode", "dependency:copy-dependencies"])
            .arg(format!("-DoutputDirectory={}", context.output.display()))
            .current_dir(context.source),
    )
}
