//! Parses the last stage of a Containerfile, so that test images match released images.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

/// The only `COPY` allowed. It copies the directory that `root.sh` creates.
const COPY: &str = "--from=build /root-of-image/ /";

/// Runtime configuration of an image.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Containerfile {
    pub(super) user: String,
    pub(super) entrypoint: Vec<String>,
}

impl Containerfile {
    pub(super) fn read(path: &Path) -> Result<Self> {
        let text = std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
        Self::parse(&text).with_context(|| format!("read {}", path.display()))
    }

    /// Rejects unknown instructions, because they would make the released image differ from the tested one.
    fn parse(text: &str) -> Result<Self> {
        let (build, last) =
            text.rsplit_once("\nFROM scratch\n").context("find the last stage, FROM scratch")?;
        let mut user = None;
        let mut entrypoint = None;
        let mut copied = false;
        for line in last.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#')) {
            match line.split_once(' ').unwrap_or((line, "")) {
                ("COPY", COPY) => copied = true,
                ("USER", name) => user = Some(name.to_owned()),
                ("ENTRYPOINT", words) => {
                    entrypoint = Some(serde_json::from_str::<Vec<String>>(words).context("read ENTRYPOINT")?);
                }
                _ => bail!("unsupported instruction {line:?}"),
            }
        }
        ensure!(copied, "nothing is copied into the image");
        let entrypoint = entrypoint.context("find ENTRYPOINT")?;
        let program = entrypoint.first().map(|path| path.trim_start_matches('/')).unwrap_or_default();
        let expected = format!("RUN sh e2e/src/cluster/images/root.sh /built/{program} /root-of-image");
        ensure!(build.lines().any(|line| line == expected), "the build stage has no line {expected:?}");
        Ok(Self { user: user.context("find USER")?, entrypoint })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "\
FROM rust AS build
RUN sh e2e/src/cluster/images/root.sh /built/decree-x /root-of-image

FROM scratch
# Everything.
COPY --from=build /root-of-image/ /
USER 65532:65532
ENTRYPOINT [\"/decree-x\"]
";

    #[test]
    fn the_user_and_entrypoint_come_from_the_last_stage() {
        let read = Containerfile::parse(GOOD).unwrap();
        assert_eq!(read, Containerfile { user: "65532:65532".into(), entrypoint: vec!["/decree-x".into()] });
    }

    #[test]
    fn a_containerfile_that_differs_from_the_test_image_is_rejected() {
        for (part, replacement) in [
            ("COPY --from=build /root-of-image/ /", "COPY . /"),
            ("USER 65532:65532\n", ""),
            ("USER 65532:65532\n", "USER 65532:65532\nENV A=b\n"),
            ("[\"/decree-x\"]", "[\"/decree-y\"]"),
            ("FROM scratch", "FROM debian"),
        ] {
            assert!(GOOD.contains(part));
            Containerfile::parse(&GOOD.replace(part, replacement)).unwrap_err();
        }
    }
}
