//! The kafka-python client, used to test access to Decree's topics from a standard client.

use std::process::Command;

use anyhow::{Context, Result};

use super::cache::{BuildContext, Recipe};

const PACKAGE: &str = "kafka-python==3.0.12";

pub(super) fn recipe() -> Recipe {
    Recipe { name: "kafka-python", version: "3.0.12", files: Vec::new(), flags: vec![PACKAGE.to_owned()] }
}

pub(super) fn build(context: &BuildContext<'_>) -> Result<()> {
    let mut install = Command::new("python3");
    install.args(["-m", "pip", "install", "--quiet", "--no-deps", "--only-binary=:all:", "--target"]);
    context
        .run(install.arg(context.output).arg(PACKAGE))
        .context("install kafka-python (requires python3 and pip; on Debian, python3-pip)")
}
