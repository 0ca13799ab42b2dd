//! Completion scripts, and completion through kubectl.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use crate::support::{DECREE, run};
use crate::wait::output_of;

#[test]
fn bash_completes_subcommands_with_the_script() {
    let (_, script, _) = run(Path::new("/"), &["completion", "bash"]);
    let complete = "COMP_WORDS=(decree sta); COMP_CWORD=1; _decree decree sta decree; echo ${COMPREPLY[@]}";
    let output = output_of(Command::new("bash").arg("-c").arg(format!("{script}\n{complete}")));
    assert_eq!(String::from_utf8(output.stdout).unwrap(), "status\n");
}

#[test]
fn kubectl_gets_subcommands_flags_and_values() {
    for (words, expected) in [
        (&["s"][..], "status\nskip\nsnapshot\n:4\n"),
        (&["-n", "shop", "log", "policy", "--f"], "--from\n--follow\n:4\n"),
        (&["check", "-o", ""], "text\njson\n:4\n"),
        (&["validate", "-f", ""], ":0\n"),
    ] {
        let output = output_of(Command::new(DECREE).arg0("/bin/kubectl_complete-decree").args(words));
        assert_eq!(String::from_utf8(output.stdout).unwrap(), expected, "{words:?}");
    }
}
