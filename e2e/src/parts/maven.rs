//! The jars that a `pom.xml` names: Kafka with its tools, and Drools.

use std::process::Command;

use anyhow::Result;

use super::cache::{BuildContext, Recipe};

pub(super) fn kafka_recipe() -> Recipe {
    let files = vec![("pom.xml", include_str!("../../parts/kafka/pom.xml"))];
    Recipe { name: "kafka", version: "4.1.1", files, flags: Vec::new() }
}

pub(super) fn drools_recipe() -> Recipe {
    let files = vec![("pom.xml", include_str!("../../../docs/examples/recipes/pom.xml"))];
    Recipe { name: "drools", version: "10.2.0", files, flags: Vec::new() }
}

pub(super) fn build(context: &BuildContext<'_>) -> Result<()> {
    context.run(
        Command::new("mvn")
            .args(["--batch-mode", "dependency:copy-dependencies"])
            .arg(format!("-DoutputDirectory={}", context.output.display()))
            .current_dir(context.source),
    )
}
