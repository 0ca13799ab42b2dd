//! Shell completion for `decree` and for `kubectl decree`.

use clap::{Arg, Command};

use crate::util::output;

/// kubectl runs a program of this name to complete the plugin's arguments.
pub(crate) const KUBECTL_PROGRAM: &str = "kubectl_complete-decree";

pub(crate) fn print_script(shell: clap_complete::Shell, mut command: Command) {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "decree", &mut script);
    output::line(String::from_utf8_lossy(&script).trim_end());
}

/// Prints the candidates for the last argument, and then the directive that kubectl expects.
pub(crate) fn complete_for_kubectl(command: Command) {
    let words: Vec<String> = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into()).collect();
    let candidates = candidates(command, &words);
    // 0 falls back to file names, and 4 does not.
    let directive = if candidates.is_empty() { ":0" } else { ":4" };
    output::line(&[candidates, vec![directive.into()]].concat().join("\n"));
}

fn candidates(mut root: Command, words: &[String]) -> Vec<String> {
    root.build();
    let (typed, before) = words.split_last().map_or(("", words), |(last, before)| (last, before));
    let command = before.iter().find_map(|word| root.find_subcommand(word)).unwrap_or(&root);
    let long = |argument: &Arg| Some(format!("--{}", argument.get_long()?));
    let is_previous = |argument: &&Arg| {
        let names = [long(argument), argument.get_short().map(|short| format!("-{short}"))];
        argument.get_action().takes_values() && names.iter().flatten().any(|name| before.last() == Some(name))
    };
    let all: Vec<String> = if let Some(option) = command.get_arguments().find(is_previous) {
        option.get_possible_values().iter().map(|value| value.get_name().to_owned()).collect()
    } else if typed.starts_with('-') {
        command.get_arguments().filter_map(long).collect()
    } else {
        command.get_subcommands().filter(|sub| !sub.is_hide_set()).map(|sub| sub.get_name().into()).collect()
    };
    all.into_iter().filter(|candidate| candidate.starts_with(typed)).collect()
}
