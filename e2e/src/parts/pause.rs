//! The pause program of pod sandboxes, which sleeps and reaps zombies.

use std::process::Command;

use anyhow::Result;

use super::cache::{BuildContext, Recipe};

const FLAGS: [&str; 3] = ["-static", "-Os", "-s"];

pub(super) fn recipe() -> Recipe {
    let files = vec![("pause.c", include_str!("../../parts/pause/pause.c"))];
    Recipe { name: "pause", version: "1", files, flags: FLAGS.map(str::to_owned).to_vec() }
}

pub(super) fn build(context: &BuildContext<'_>) -> Result<()> {
    let source = context.source.join("pause.c");
    let output = context.output.join("pause");
    context.run(Command::new("cc").args(FLAGS).arg("-o").arg(output).arg(source))
}
