//! The README's stand-in model, which serves HTTPS on a free port of the loopback interface.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command};

use anyhow::{Context, Result, bail, ensure};
use decree_e2e::fixtures::guides;
use decree_e2e::fixtures::tutorial::{self, Step};

use super::Recipes;
use crate::applications::session::{Session, until};

const HEADING: &str = "Start the model";
const DOCUMENTED_URL: &str = "https://localhost:8443/v1";
const OUTPUT: &str = "model.log";

/// A running `model.py`. It outlives the runs of `decree dev`, so it also counts the calls of their replays.
pub(super) struct Model<'a> {
    recipes: &'a Recipes,
    process: Child,
    /// The README's command that sets the clients' variables, with this model's URL.
    exports: String,
    /// The README's command that sets the variables with the certificate.
    trust: String,
}

impl<'a> Model<'a> {
    /// Starts the model with the README's command.
    pub(super) fn start(recipes: &'a Recipes) -> Result<Self> {
        let guide = recipes.read("README.md")?;
        let steps = tutorial::steps(guides::after(&guide, HEADING)?);
        let [Step::Run(command), Step::Run(exports), Step::Run(trust), ..] = steps[..] else {
            bail!("the model's steps have changed: {steps:?}");
        };
        // Without this URL, a client would call its provider's public host.
        if !exports.contains(&format!("OPENAI_BASE_URL={DOCUMENTED_URL} ")) {
            bail!("the README does not set the model's URL: {exports}");
        }
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("exec {command}")]).env("PORT", "0").current_dir(&recipes.path);
        let process = shell.stdout(File::create(recipes.path.join(OUTPUT))?).spawn()?;
        let mut model = Self { recipes, process, exports: String::new(), trust: trust.to_owned() };
        let url = until("the model to listen", || Ok(model.printed("listening")?.pop()))?;
        model.exports = exports.replace(DOCUMENTED_URL, &url);
        Ok(model)
    }

    /// Starts the agent under `heading`, which must have no upstream. Only the application gets the certificate, and only
    /// in its own runtime's setting, so the sidecar must learn of it from the hook.
    pub(super) fn start_agent(&self, heading: &str) -> Result<Session> {
        let mut commands = self.commands(heading)?;
        ensure!(!commands.contains("--record") && !commands.contains("--upstream"), "{commands}");
        for (program, variable) in [(".venv/bin/python", "SSL_CERT_FILE="), ("node", "NODE_EXTRA_CA_CERTS=")]
        {
            let setting = self.trust.split_whitespace().find(|word| word.starts_with(variable));
            let setting = setting.with_context(|| format!("find {variable} in the README"))?;
            commands = commands.replace(&format!("-- {program} "), &format!("-- env {setting} {program} "));
        }
        self.recipes.run_dev(&format!("{}\n{commands}", self.exports))
    }

    /// Starts the agent under `heading`, in a shell that has all of the README's variables.
    pub(super) fn start_agent_in_trusting_shell(&self, heading: &str) -> Result<Session> {
        self.recipes.run_dev(&format!("{}\n{}\n{}", self.exports, self.trust, self.commands(heading)?))
    }

    fn commands(&self, heading: &str) -> Result<String> {
        Ok(guides::commands(&self.recipes.read("README.md")?, heading)?.to_owned())
    }

    /// The number of calls so far.
    pub(super) fn calls(&self) -> Result<usize> {
        Ok(self.lines("call")?.len())
    }

    /// The first message of each call so far.
    pub(super) fn prompts(&self) -> Result<Vec<String>> {
        self.printed("call")
    }

    /// The streamed answers whose last token the model has sent.
    pub(super) fn answers(&self) -> Result<Vec<String>> {
        self.printed("answer")
    }

    /// The number of responses that it could not finish.
    pub(super) fn broken(&self) -> Result<usize> {
        Ok(self.lines("broken")?.len())
    }

    /// Holds back every response.
    pub(super) fn pause_calls(&self) -> Result<ControlFile> {
        ControlFile::new(self.recipes.path.join("pause-calls"))
    }

    /// Holds back every streamed answer after its first token.
    pub(super) fn pause_streams(&self) -> Result<ControlFile> {
        ControlFile::new(self.recipes.path.join("pause-streams"))
    }

    /// Closes the connection of every streamed answer after its first token.
    pub(super) fn break_streams(&self) -> Result<ControlFile> {
        ControlFile::new(self.recipes.path.join("break-streams"))
    }

    fn printed(&self, label: &str) -> Result<Vec<String>> {
        let parse = |line: &String| serde_json::from_str(line).with_context(|| format!("read {line}"));
        self.lines(label)?.iter().map(parse).collect()
    }

    fn lines(&self, label: &str) -> Result<Vec<String>> {
        let prefix = format!("{label}: ");
        let output = self.recipes.read(OUTPUT)?;
        Ok(output.lines().filter_map(|line| line.strip_prefix(&prefix)).map(str::to_owned).collect())
    }
}

impl Drop for Model<'_> {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A file that changes the model's behavior, and is removed on drop.
pub(super) struct ControlFile(PathBuf);

impl ControlFile {
    fn new(file: PathBuf) -> Result<Self> {
        File::create(&file)?;
        Ok(Self(file))
    }
}

impl Drop for ControlFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}
