//! The command line of an application or of a local upstream, with its placeholders.

use std::ffi::OsString;
use std::fmt;
use std::str::FromStr;

use anyhow::{Result, anyhow};
use tokio::process::Command;

use super::process;

/// A program and its arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Program(pub(super) Vec<OsString>);

impl Program {
    pub(super) fn ensure_exists(&self) -> Result<()> {
        let name = self.to_string();
        let hint = match (name.contains('='), name.contains(' '), name.contains('/')) {
            (true, ..) => "To set a variable, begin the command with env",
            (false, true, _) => "Pass the program and its arguments as separate words",
            (false, false, true) => "Check the path and the file's permissions",
            (false, false, false) => "Install it, or give its path, such as ./NAME",
        };
        let found = self.0.first().and_then(|program| which::which(program).ok());
        found.map(drop).ok_or_else(|| anyhow!("cannot find an executable program named {name:?}. {hint}."))
    }

    /// Each of `values` is a placeholder, an environment variable, and the text for both.
    pub(super) fn command(&self, values: &[(&str, &str, String)]) -> Command {
        let fill = |word: &OsString| match word.to_str() {
            Some(text) => {
                values.iter().fold(text.to_owned(), |text, (from, _, to)| text.replace(from, to)).into()
            }
            None => word.clone(),
        };
        let mut command = process::child_command("exec");
        command.arg("--").args(self.0.iter().map(fill));
        // Python would hold back its output, because it is not a terminal.
        command.envs(values.iter().map(|(_, name, value)| (name, value))).env("PYTHONUNBUFFERED", "1");
        command
    }
}

/// Splits a line into words with a shell's quoting rules. Nothing is expanded.
impl FromStr for Program {
    type Err = &'static str;

    fn from_str(line: &str) -> Result<Self, Self::Err> {
        let words = shlex::split(line).ok_or("the command has an unclosed quote")?;
        let program = Self(words.into_iter().map(Into::into).collect());
        (!program.0.is_empty()).then_some(program).ok_or("the command is empty")
    }
}

/// The program's name, without the arguments.
impl fmt::Display for Program {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.first().map_or(Ok(()), |name| name.display().fmt(formatter))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_group_words_and_a_filled_placeholder_stays_in_its_word() {
        let program: Program = r#"app 'a b' "--data={dir}/x" $HOME"#.parse().unwrap();
        let command = program.command(&[("{dir}", "DECREE_DIR", "/my files; ls".into())]);
        let words: Vec<_> = command.as_std().get_args().skip_while(|word| *word != "--").collect();
        assert_eq!(words, ["--", "app", "a b", "--data=/my files; ls/x", "$HOME"]);
        assert!(" ".parse::<Program>().is_err() && "app 'a".parse::<Program>().is_err());
    }
}
