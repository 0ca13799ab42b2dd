//! Generates `docs/reference/cli.md` from the text of `--help`, and `production-checks.md` from the checks' findings.
//! Fails if a page is outdated.

use std::collections::BTreeMap;

use clap::{Arg, Command, CommandFactory};

#[path = "../../../tests/integration/golden.rs"]
mod golden;
#[path = "../../../tests/integration/markdown.rs"]
mod markdown;

use crate::manifest::production::tests::provoke_each_finding;
use markdown::Page;

const INTRODUCTION: &str = "\
This page has the text of `decree --help` and of each command's `--help`. To install the command, see
[Set up and use the `decree` command](cli-usage.md).";

/// The command under which each argument's row first appears.
type Described = BTreeMap<[String; 2], String>;

#[test]
fn the_page_is_current() {
    let mut root = super::Arguments::command().disable_help_subcommand(true);
    root.build();
    let commands: Vec<_> = root.get_subcommands().filter(|command| !command.is_hide_set()).collect();

    let mut page = Page::new("Command-line reference", "the doc comments of the options in operator/cli/src");
    page.text(INTRODUCTION);
    let links: Vec<_> = commands.iter().map(|command| format!("[`{0}`](#{0})", command.get_name())).collect();
    page.text(&format!("Commands: {}.", links.join(", ")));

    page.heading(2, "All commands");
    page.text(&details(&root));
    page.text(&root.get_after_help().unwrap().to_string());
    let mut described = Described::new();
    write_arguments(&mut page, &mut described, root.get_name(), root.get_arguments());
    for command in commands {
        write_command(&mut page, &mut described, command);
    }
    golden::assert_current("../../docs/reference/cli.md", &page.finish());
}

#[test]
fn each_production_check_is_provoked_and_its_page_is_current() {
    let mut unlisted = provoke_each_finding();
    let source = "the checks' findings and operator/cli/src/manifest/production/checks.md.in";
    let mut page = Page::new("Production checks", source);
    let outline = include_str!("../manifest/production/checks.md.in");
    page.outline(outline, ["Reason", "Level", "Cause"], |reason, cause| {
        let level = unlisted.remove(reason);
        assert!(level.is_some(), "no case provokes {reason}, or it is listed twice");
        [format!("`{reason}`"), format!("{:?}", level.unwrap()), cause.to_owned()]
    });
    assert!(unlisted.is_empty(), "add these to checks.md.in: {unlisted:?}");
    golden::assert_current("../../docs/reference/production-checks.md", &page.finish());
}

fn write_command(page: &mut Page, described: &mut Described, command: &Command) {
    page.heading(2, command.get_name());
    page.text(&summary(command));
    page.text(&code_block(command.clone().render_usage().to_string().trim_start_matches("Usage: ")));
    page.text(&details(command));
    let arguments = command.get_arguments().filter(|argument| !argument.is_global_set());
    write_arguments(page, described, command.get_name(), arguments);
    if let Some(after_help) = command.get_after_help() {
        page.text(&code_block(&after_help.to_string()));
    }
}

fn summary(command: &Command) -> String {
    format!("{}.", command.get_about().unwrap())
}

/// The paragraphs that follow the summary in the long help. They are written in Markdown.
fn details(command: &Command) -> String {
    let long_about = command.get_long_about().map(ToString::to_string).unwrap_or_default();
    long_about.split_once("\n\n").map_or("", |(_, details)| details).to_owned()
}

/// Describes a command's arguments. A flag that an earlier command describes in the same words is only named.
fn write_arguments<'a>(
    page: &mut Page,
    described: &mut Described,
    command: &str,
    arguments: impl Iterator<Item = &'a Arg>,
) {
    let mut rows = Vec::new();
    let mut shared = BTreeMap::<String, Vec<String>>::new();
    for argument in arguments.filter(|argument| !argument.is_hide_set() && argument.get_id() != "help") {
        let row = [syntax(argument), description(argument)];
        let first = described.entry(row.clone()).or_insert_with(|| command.to_owned());
        match argument.get_long() {
            Some(flag) if first.as_str() != command => {
                shared.entry(first.clone()).or_default().push(format!("`--{flag}`"));
            }
            _ => rows.push(row),
        }
    }
    for (first, flags) in shared {
        rows.push([flags.join(", "), format!("As in [`{first}`](#{first}).")]);
    }
    page.table(["Argument", "Description"], &rows);
}

fn syntax(argument: &Arg) -> String {
    match argument.get_short() {
        Some(short) => format!("`-{short}`, `{argument}`"),
        None => format!("`{argument}`"),
    }
}

fn description(argument: &Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help()).map(ToString::to_string).unwrap_or_default();
    let mut sentences: Vec<_> = help.split_terminator("\n\n").map(expand_default).collect();
    if argument.get_action().takes_values() {
        let values: Vec<_> = argument.get_possible_values().iter().map(possible_value).collect();
        if !values.is_empty() {
            sentences.push(format!("Values: {}", values.join(", ")));
        }
        if let Some(default) = argument.get_default_values().first() {
            sentences.push(format!("Default: `{}`", default.to_string_lossy()));
        }
    }
    let sentences: Vec<_> = sentences.iter().map(|text| format!("{}.", text.trim_end_matches('.'))).collect();
    escape(&sentences.join(" "))
}

/// Turns `The port [default: 80]` into `The port. Default: 80`.
fn expand_default(paragraph: &str) -> String {
    match paragraph.split_once(" [default") {
        Some((text, default)) => format!("{text}. Default{}", default.trim_end_matches(']')),
        None => paragraph.to_owned(),
    }
}

fn possible_value(value: &clap::builder::PossibleValue) -> String {
    match value.get_help() {
        Some(help) => format!("`{}` ({})", value.get_name(), help.to_string().to_lowercase()),
        None => format!("`{}`", value.get_name()),
    }
}

/// Escapes what Markdown would take for emphasis or a formula, outside of code spans.
fn escape(text: &str) -> String {
    let mut escaped = String::new();
    let mut is_code = false;
    for character in text.chars() {
        match character {
            '`' => is_code = !is_code,
            '*' | '$' if !is_code => escaped.push('\\'),
            _ => {}
        }
        escaped.push(character);
    }
    escaped
}

fn code_block(text: &str) -> String {
    format!("```text\n{text}\n```")
}
