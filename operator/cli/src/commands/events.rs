//! `decree events`: lists the subscriptions' undelivered events, and skips, resends or resumes.

use anyhow::{Result, bail};
use decree_sidecar::inspect::{EventList, ListedEvent};
use decree_wire::subscription::{Action, Request};
use serde_json::json;

use crate::client::source::{self, Accepted, Source, Target};
use crate::util::object_name;
use crate::util::output::{Output, excerpt, table};

const NAME_LENGTH: usize = 48;
const EXCERPT_LENGTH: usize = 120;

/// List the subscriptions' waiting and refused events, and skip or resend them
///
/// It lists each subscription's first 20 waiting events and its refused ones, with the start of the endpoint's
/// response. With `-o json`, it prints one array. It needs a running engine, so it cannot read an export.
///
/// An action returns once it is in the log, and the sending agent carries it out within about a second. See
/// docs/how-to/subscriptions.md#skip-resend-or-resume.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("action").args(["skip", "resend", "resume"]))]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// The DecisionEngine's name [default: the `decree dev` in this directory]
    #[arg(value_parser = object_name::name, conflicts_with_all = source::LOCAL)]
    engine: Option<String>,
    #[command(flatten)]
    source: source::Options,
    /// Only this subscription. An action needs it, unless the engine has only one
    #[arg(short, long, value_name = "NAME", value_parser = object_name::name)]
    subscription: Option<String>,
    /// Skip the first waiting event, which must have this number. It is then listed as refused
    #[arg(long, value_name = "EVENT")]
    skip: Option<u64>,
    /// Send refused events again: `all`, or up to 100 numbers with commas between them
    #[arg(long, value_name = "EVENTS", value_parser = events_to_resend)]
    resend: Option<String>,
    /// Call the endpoint again after a stop, or without waiting for the next retry
    #[arg(long)]
    resume: bool,
    #[command(flatten)]
    output: Output,
}

fn events_to_resend(text: &str) -> Result<String, String> {
    match Action::parse("resend", text) {
        Some(_) => Ok(text.to_owned()),
        None => {
            Err(format!("expected `all`, or up to {} numbers with commas between them", Request::MAX_EVENTS))
        }
    }
}

impl Options {
    /// The action's verb and its events, as the local API takes them.
    fn action(&self) -> Option<(&'static str, String)> {
        match (self.skip, &self.resend) {
            (Some(event), _) => Some(("skip", event.to_string())),
            (None, Some(events)) => Some(("resend", events.clone())),
            (None, None) => self.resume.then_some(("resume", String::new())),
        }
    }
}

pub(crate) async fn run(target: &Target, options: &Options) -> Result<()> {
    let (source, name) = Source::select(&options.source, target, options.engine.as_deref()).await?;
    let engine = source.engine(&name).await?;
    let subscriptions = engine.subscription_names(options.subscription.as_deref())?;
    let Some((verb, events)) = options.action() else {
        let lists = engine.event_lists(&subscriptions).await?;
        options.output.print(&lists, |lists| lists.iter().map(describe).collect::<Vec<_>>().join("\n"));
        return Ok(());
    };
    let [subscription] = subscriptions.as_slice() else {
        bail!("choose one with --subscription: {}", subscriptions.join(", "));
    };
    let accepted = engine.request_events(subscription, verb, &events).await?;
    let result = json!({"subscription": subscription, "action": verb, "events": accepted.events, "trimmed": accepted.trimmed});
    options.output.print(&result, |_| describe_result(options, subscription, accepted));
    Ok(())
}

fn describe_result(options: &Options, subscription: &str, Accepted { events, trimmed }: Accepted) -> String {
    if let Some(event) = options.skip {
        return format!(
            "Subscription {subscription} passes over event {event}. `--resend {event}` sends it again."
        );
    }
    if options.resume {
        return format!("Subscription {subscription} resumes, with {} waiting.", count(events));
    }
    let mut text = format!("Subscription {subscription} sends {} again.", count(events));
    if trimmed > 0 {
        text += &format!(" The log no longer has {} more.", count(trimmed));
    }
    text
}

fn count(events: u64) -> String {
    if events == 1 { "1 event".into() } else { format!("{events} events") }
}

fn describe(list: &EventList) -> String {
    let refused = list.refused.len() as u64 + list.unlisted;
    let waiting = list.backlog + list.unconfirmed;
    let mut text = format!("Subscription {}: {waiting} waiting, {refused} refused\n", list.subscription);
    if list.unconfirmed > 0 {
        text += &format!("Not yet confirmed by a majority of the agents: {}\n", count(list.unconfirmed));
    }
    if let Some(problem) = &list.unconfirmed_problem {
        text += &format!("Stalled: {problem}\n");
    }
    if let Some(problem) = &list.problem {
        let state = if list.stopped { "Stopped until --resume" } else { "Retrying" };
        text += &format!("{state}: {problem}\n");
    }
    let waiting = list.waiting.iter().map(|event| row(event, "waiting".into()));
    let refused = list.refused.iter().map(|event| {
        let reason = event.reason.as_deref().unwrap_or_default();
        row(event, format!("refused: {reason}{}", if event.can_resend { "" } else { ", cannot be resent" }))
    });
    let mut rows: Vec<_> = waiting.chain(refused).collect();
    if !rows.is_empty() {
        rows.insert(0, ["EVENT", "CAUSE", "ID", "TYPE", "STATE", "RESPONSE"].map(String::from));
        text += &table(&rows);
    }
    let hidden = list.backlog.saturating_sub(list.waiting.len() as u64);
    if hidden + list.unlisted > 0 {
        text += &format!("Not listed: {hidden} waiting, {} refused\n", list.unlisted);
    }
    text
}

fn row(event: &ListedEvent, state: String) -> [String; 6] {
    [
        event.number.to_string(),
        event.cause.to_string(),
        excerpt(&event.id, NAME_LENGTH),
        excerpt(&event.kind, NAME_LENGTH),
        state,
        excerpt(&event.excerpt, EXCERPT_LENGTH),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_that_wait_for_a_majority_count_as_waiting() {
        let list =
            json!({"subscription": "pay", "backlog": 1, "unconfirmed": 2, "unconfirmedProblem": "a tie"});
        let text = describe(&serde_json::from_value(list).unwrap());
        let expected = [
            "Subscription pay: 3 waiting, 0 refused",
            "Not yet confirmed by a majority of the agents: 2 events",
            "Stalled: a tie",
            "Not listed: 1 waiting, 0 refused",
        ];
        assert_eq!(text.lines().collect::<Vec<_>>(), expected);
    }
}
