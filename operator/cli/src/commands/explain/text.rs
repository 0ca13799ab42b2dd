//! Lays out a story for the terminal. No I/O.
//!
//! Each line of a body begins with a bar, so that users' text cannot pose as a part of the story.

use decree_crds::engine::status::Digests;
use decree_sidecar::inspect::{
    Answer, Call, Cause, ClassStory, Delivery, Event, Payload, Request, Response, Story,
};
use decree_wire::delivery::format_time;

use crate::client::source::{ClassResponses, Explanation};
use crate::dev::replay::response::Replayed;
use crate::render::body::{field_title, whole_size};
use crate::util::output::excerpt;

const HASH_LENGTH: usize = 12;

#[derive(Default)]
struct Text(String);

pub(super) fn describe(
    Explanation { story, responses }: &Explanation,
    replayed: Option<&Replayed>,
) -> String {
    let mut text = Text::default();
    text.summary(story);
    if let Some(request) = &story.request {
        text.request(request);
    }
    for added in &story.enrichment {
        text.heading(&format!("Enrichment added {}", added.pointer));
        text.payload(1, &added.value);
    }
    for class in &story.classes {
        text.class(class);
        if let Some(responses) = responses.iter().find(|responses| responses.class == class.class) {
            text.responses(responses);
        }
    }
    if let Some(replayed) = replayed {
        text.replayed(replayed, story);
    }
    for event in &story.events {
        text.event(event);
    }
    text.0.push('\n');
    for note in &story.notes {
        text.line(0, &format!("Note: {note}"));
    }
    let has_body = responses.iter().flat_map(|class| &class.agents).any(|agent| agent.response.is_some());
    if !has_body && replayed.is_none() && story.classes.iter().any(|class| class.status.is_some()) {
        let position = story.position;
        text.line(
            0,
            &format!(
                "To see the response, replay an export: decree explain {position} --export FILE -- COMMAND"
            ),
        );
    }
    text.0
}

impl Text {
    fn line(&mut self, depth: usize, line: &str) {
        self.0 += &format!("{}{}\n", "  ".repeat(depth), excerpt(line, line.len()));
    }

    fn heading(&mut self, heading: &str) {
        self.0.push('\n');
        self.line(0, heading);
    }

    fn quote(&mut self, depth: usize, text: &str) {
        for line in text.lines() {
            self.line(depth, &format!("| {line}"));
        }
    }

    fn payload(&mut self, depth: usize, payload: &Payload) {
        let fields = payload.form();
        if fields.is_empty() {
            self.quote(depth, &payload.text);
        }
        for field in &fields {
            self.line(depth, &format!("{}:", field_title(field)));
            self.quote(depth, &field.text);
        }
        let note = match (payload.binary, payload.cut) {
            (false, false) => return,
            (false, true) => "cut",
            (true, false) => "binary, in hexadecimal",
            (true, true) => "binary, in hexadecimal, cut",
        };
        self.line(depth, &format!("({}, {note})", whole_size(payload)));
    }

    fn summary(&mut self, story: &Story) {
        let cause = story.cause.as_ref().map(|cause| match cause {
            Cause::Schedule { name, due } => format!("schedule {name}, due at {}", format_time(*due)),
            Cause::Event { subscription, position } => {
                format!("the command at position {position}, through subscription {subscription}")
            }
        });
        let request = story.request.as_ref();
        let imported = if story.imported { " (imported)" } else { "" };
        for (name, value) in [
            ("Position:", Some(format!("{}{imported}", story.position))),
            ("ID:", request.map(|request| request.id.clone())),
            ("Source:", request.map(|request| request.source.clone())),
            ("Type:", request.map(|request| request.kind.clone())),
            ("Log time:", story.time.map(format_time)),
            ("Trace:", story.trace_id.clone()),
            ("Caused by:", cause),
        ] {
            if let Some(value) = value.filter(|value| !value.is_empty()) {
                self.line(0, &format!("{name:10} {value}"));
            }
        }
    }

    fn request(&mut self, request: &Request) {
        self.heading("Request");
        if let (Some(method), Some(target)) = (&request.method, &request.target) {
            self.line(1, &format!("{method} {target}"));
        }
        if let Some(content_type) = &request.body.content_type
            && request.headers.iter().all(|(name, _)| name != "content-type")
        {
            self.line(1, &format!("content-type: {content_type}"));
        }
        for (name, value) in &request.headers {
            self.line(1, &format!("{name}: {value}"));
        }
        for (name, value) in &request.attributes {
            self.line(1, &format!("attribute {name}: {value}"));
        }
        self.payload(1, &request.body);
    }

    fn class(&mut self, class: &ClassStory) {
        let status = class.status.map(|status| format!(", status {status}")).unwrap_or_default();
        let aborted = if class.aborted { ", response aborted" } else { "" };
        self.heading(&format!("Class {}: {}{status}{aborted}", class.class, class.result));
        if let Some(revision) = &class.revision {
            self.line(1, &format!("Revision: {revision}"));
        }
        if let Some(key) = &class.key {
            self.line(1, &format!("Key: {key}"));
        }
        for (call, number) in class.calls.iter().zip(1..) {
            self.call(number, call);
        }
        for time in &class.retried_at {
            self.line(1, &format!("Retried at {}", format_time(*time)));
        }
        if let Some(time) = class.canceled_at {
            self.line(1, &format!("Canceled at {}", format_time(time)));
        }
        if let Some(position) = class.disputed_at {
            self.line(1, &format!("The log records differing digests at position {position}."));
        }
    }

    fn call(&mut self, number: usize, call: &Call) {
        let hash: String = call.request_hash.chars().take(HASH_LENGTH).collect();
        let duration =
            call.started.zip(call.finished).map(|(start, end)| format!(", {} ms", end.saturating_sub(start)));
        let duration = duration.unwrap_or_default();
        let title = match &call.request {
            Some(request) => format!("Call {number} ({}{duration})", request.line()),
            None => format!("Call {number} (request hash {hash}{duration})"),
        };
        let status = call.response.as_ref().map(|response| format!("status {}", response.status));
        let end = match (call.canceled, call.is_streaming()) {
            (true, _) => ", canceled",
            (false, true) => ", still streaming",
            (false, false) => "",
        };
        self.line(1, &format!("{title}: {}{end}", status.as_deref().unwrap_or("no response recorded")));
        if let Some(upstream) = call.request.as_ref().and_then(|request| request.upstream.as_ref()) {
            self.line(2, &format!("Upstream: {upstream}"));
        }
        if let Some(usage) = &call.usage {
            self.line(2, &format!("Model: {usage}"));
        }
        if let Some(prompt) = call.request.as_ref().and_then(|request| request.prompt.as_ref()) {
            self.line(2, "Prompt:");
            self.quote(2, &prompt.text);
        }
        if let Some(response) = &call.response {
            self.response_content(response);
        }
    }

    /// Shows equal responses once, with the first agent's headers.
    fn responses(&mut self, responses: &ClassResponses) {
        let mut groups: Vec<(Vec<&str>, &Response)> = Vec::new();
        for (name, response) in
            responses.agents.iter().filter_map(|kept| Some((kept.agent.as_str(), kept.response.as_ref()?)))
        {
            match groups
                .iter_mut()
                .find(|(_, shared)| shared.status == response.status && shared.body == response.body)
            {
                Some((names, _)) => names.push(name),
                None => groups.push((vec![name], response)),
            }
        }
        for (names, response) in groups {
            self.response(&format!("Response of {}", names.join(", ")), response);
        }
        for kept in &responses.agents {
            if let Some(why) = &kept.missing {
                self.line(1, &format!("{}: {why}", kept.agent));
            }
        }
        match responses.agreement {
            Digests::Equal => self.line(1, "The agents agree."),
            Digests::Diverged => {
                self.line(1, &format!("The agents differ in {}.", responses.differences.join(", ")))
            }
            Digests::Unknown => self.line(1, "The responses were not compared."),
        }
    }

    fn response(&mut self, title: &str, response: &Response) {
        self.line(1, &format!("{title}: status {}", response.status));
        self.response_content(response);
    }

    fn response_content(&mut self, response: &Response) {
        for (name, value) in &response.headers {
            self.line(2, &format!("{name}: {value}"));
        }
        match &response.answer {
            Some(answer) => self.answer(answer),
            None => self.payload(2, &response.body),
        }
    }

    fn answer(&mut self, answer: &Answer) {
        if !answer.reasoning.is_empty() {
            self.line(2, "Reasoning:");
            self.quote(2, &answer.reasoning);
        }
        let model = answer.model.as_deref().unwrap_or("the model");
        let end = answer.finish_reason.as_deref().unwrap_or(if answer.complete {
            "complete"
        } else {
            "unfinished"
        });
        let cut = if answer.cut { ", cut" } else { "" };
        self.line(2, &format!("Streamed answer of {model} ({end}{cut}):"));
        self.quote(2, &answer.text);
        for call in &answer.tool_calls {
            self.line(2, &format!("Tool call {}:", call.name));
            self.quote(2, &call.arguments);
        }
    }

    fn replayed(&mut self, Replayed { class, response, caveat }: &Replayed, story: &Story) {
        self.heading(&format!("Replay of class {class}"));
        let Some(response) = response else {
            self.line(1, "The program did not receive the command.");
            return;
        };
        self.response("Response of the program", response);
        if let Some(caveat) = caveat {
            self.line(1, caveat);
        }
        let recorded =
            story.classes.iter().find(|outcome| outcome.class == *class).and_then(|outcome| outcome.status);
        if let Some(status) = recorded.filter(|status| *status != response.status) {
            self.line(1, &format!("The recorded status is {status}, so this is not the original response."));
        }
    }

    fn event(&mut self, Event { subscription, class, id, kind, position, body, delivery, .. }: &Event) {
        let detail = match delivery {
            Delivery::Sent { time } => format!(" by {}", format_time(*time)),
            Delivery::Command { .. } => format!(" at position {position}"),
            _ => String::new(),
        };
        self.heading(&format!("Event for subscription {subscription}: {delivery}{detail}"));
        self.line(1, &format!("{kind} from class {class}, ID {id}"));
        self.payload(1, body);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_part_of_a_story_is_shown_and_users_text_cannot_pose_as_one() {
        let answer = json!({"model": "m", "text": "Refuse.", "finishReason": "stop"});
        let call = json!({"requestHash": "ab", "started": 1, "finished": 8, "response": {"status": 200, "answer": answer}});
        let story = json!({
            "position": 9,
            "traceId": "4bf9",
            "cause": {"event": {"subscription": "learn", "position": 4}},
            "request": {"id": "a\nb", "body": {"text": "\u{1b}[2J\nClass b: skipped", "bytes": 2048, "cut": true}},
            "enrichment": [{"pointer": "/score", "value": {"text": "0.9"}}],
            "classes": [
                {"class": "a", "result": {"state": "applied"}, "status": 402, "revision": "v2", "calls": [call]},
                {"class": "b", "result": {"state": "duplicate", "of": 7}},
            ],
            "events": [{"subscription": "pay", "class": "a", "id": "e", "type": "paid", "delivery": {"state": "pending"}}],
        });
        let explanation =
            Explanation { story: serde_json::from_value(story).unwrap(), responses: Vec::new() };
        let expected = r"Position:  9
ID:        a\nb
Trace:     4bf9
Caused by: the command at position 4, through subscription learn

Request
  | \u{1b}[2J
  | Class b: skipped
  (2.0 KiB, cut)

Enrichment added /score
  | 0.9

Class a: applied, status 402
  Revision: v2
  Call 1 (request hash ab, 7 ms): status 200
    Streamed answer of m (stop):
    | Refuse.

Class b: duplicate of position 7

Event for subscription pay: pending
  paid from class a, ID e

To see the response, replay an export: decree explain 9 --export FILE -- COMMAND
";
        assert_eq!(describe(&explanation, None), expected);
    }
}
