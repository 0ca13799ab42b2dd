//! A plain Python client of Kafka's, which knows nothing of Decree.

use std::process::Command;

use anyhow::{Context, Result};

use super::cache::{BuildContext, Recipe};

const PACKAGE: &str = "kafka-python==3.0.12";

pub(super) fn recipe() -> Recipe {
    Recipe { name: "kafka-python", version: "3.0.12", files: Vec::new(), flags: vec![PACKAGE.to_owned()] }
}

pub(super) fn build(order: &BuildContext<'_>) -> Result<()> {
    let mut install = Command::new("python3");
    install.args(["-m", "pip", "install", "--quiet", "--no-deps", "--only-binary=:all:", "--target"]);
    order
        .run(install.arg(order.output).arg(PACKAGE))
        .context("install a Python client of Kafka's; it takes python3 with pip (Debian: python3-pip)")
}
