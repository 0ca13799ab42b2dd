//! Prints each kind of difference once, with its values and advice.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;

use decree_operator::model::reasons::Group;
use decree_wire::hook::Runtime;

use super::advice::{Hook, Overlap, Source, Suspicion, advise, is_duration, name_cause, suspect_key};
use super::cause::{Evidence, STABLE_GENERATOR, Trial, distinguishing_restore};
use super::pattern::Pattern;
use super::swap::{Swap, WRONG_KEY};
use crate::dev::agent::Agent;
use crate::dev::configuration::Launch;
use crate::dev::console::{Compared, Topic, announce, recap};
use crate::dev::sessions::Sessions;
use crate::dev::{class_flags, runtime};
use crate::render::compare::difference::{Difference, Place, with_wildcards};
use crate::render::compare::response::{Response, excerpts, hide_credentials};
use crate::util::output::excerpt;

/// Limits on the reports of divergence, and on the other messages, in one run.
const MAX_REPORTS: usize = 20;
const MAX_NOTES: usize = 20;
/// Limit on the kinds that are remembered. Further ones are not reported.
const MAX_KINDS: usize = 10_000;
const MAX_SHOWN_PLACES: usize = 8;
/// Characters shown of each body, and of each value or pointer.
const BODY_LENGTH: usize = 200;
const VALUE_LENGTH: usize = 80;

/// The request whose responses were compared.
#[derive(Debug)]
pub(super) struct Subject {
    source: Source,
    /// The method and the path's first segment. Later segments often name single resources.
    route: String,
    method: String,
    target: String,
    pub(super) title: String,
}

impl Subject {
    pub(super) fn new(source: Source, method: &str, target: &str, title: &str) -> Self {
        let first = target.split(['/', '?']).nth(1).unwrap_or_default();
        let route = excerpt(&format!("{method} /{}", with_wildcards(first)), VALUE_LENGTH);
        Self { source, route, method: method.into(), target: target.into(), title: hide_credentials(title) }
    }

    fn kind(&self, place: &Place) -> Kind {
        (self.source, self.route.clone(), excerpt(&place.generalized().to_string(), BODY_LENGTH))
    }
}

type Kind = (Source, String, String);

/// The copies' responses at one position, and where they differ.
#[derive(Debug)]
pub(super) struct Finding<'a> {
    pub(super) position: u64,
    /// The agent of each response.
    pub(super) names: Vec<&'a str>,
    pub(super) responses: Vec<Response>,
    pub(super) differences: Vec<Difference>,
}

#[derive(Debug)]
pub(super) struct Reports {
    class: String,
    hook: Hook,
    evidence: Evidence,
    /// The agent that reorders commands, and its order file.
    reordering: Option<(String, PathBuf)>,
    sessions: Sessions,
    /// Each agent's [`Agent::restored`], by name.
    restored: BTreeMap<String, Rc<Cell<Option<u64>>>>,
    kinds: RefCell<BTreeSet<Kind>>,
    count: Cell<usize>,
    advice: RefCell<BTreeSet<String>>,
    notes: RefCell<BTreeSet<String>>,
}

impl Reports {
    pub(super) async fn new(agents: &[Agent], launch: &Launch, trial: Trial) -> Self {
        let hook = match launch.hook {
            Some(_) => Hook::On,
            None => runtime::detect(agents).await.map_or(Hook::Unavailable, Hook::Off),
        };
        let upstreams = |recorded: bool| {
            let matching = launch.upstreams.iter().filter(|(_, is_recorded)| **is_recorded == recorded);
            matching.map(|(name, _)| name.clone()).collect()
        };
        let generator = match launch.hook {
            // This hook has the rules of that generator, even if the class names an earlier one.
            Some(Runtime::Java) => Some(STABLE_GENERATOR),
            _ => launch.settings.extensions.deterministic.as_ref().map(|hook| hook.generator),
        };
        let evidence = Evidence {
            trial,
            generator,
            has_keys: launch.has_keys(),
            has_volume: launch.has_volume,
            has_apply: launch.apply_path.is_some(),
            recorded: upstreams(true),
            unrecorded: upstreams(false),
            direct_calls: agents.iter().map(|agent| Rc::clone(&agent.direct_calls)).collect(),
            directories: agents.iter().map(|agent| agent.files_dir().display().to_string()).collect(),
        };
        let (kinds, count, advice, notes) = Default::default();
        let reordering = agents.iter().find_map(|agent| Some((agent.name.clone(), agent.order_file()?)));
        let sessions = launch.sessions.clone();
        let restored = agents.iter().map(|agent| (agent.name.clone(), Rc::clone(&agent.restored))).collect();
        Self {
            class: launch.class.clone(),
            hook,
            evidence,
            reordering,
            sessions,
            restored,
            kinds,
            count,
            advice,
            notes,
        }
    }

    /// Names the likely cause of a failure, unless a report has done so from the differing values.
    pub(super) fn explain_failure(&self, pattern: Pattern) {
        if self.has_divergence() {
            return;
        }
        self.suspect_call();
        if let Some(cause) = name_cause(pattern, self.hook, &self.evidence) {
            announce(&self.for_class(&cause));
        }
    }

    /// Makes the flags in `advice` apply to the class that is compared.
    pub(super) fn for_class(&self, advice: &str) -> String {
        class_flags::adapt(&self.class, advice.trim_end())
    }

    /// Points to the class's direct calls, if it makes any.
    pub(super) fn suspect_call(&self) {
        if let Some(suspect) = self.evidence.suspect_call() {
            self.advise_once(&suspect);
        }
    }

    /// Names the likely cause of differing files. The finding has no responses, and names only if it covers all copies.
    pub(super) fn explain_files(&self, finding: &Finding<'_>) {
        self.count.set(self.count.get() + 1);
        self.explain(Source::StateCheck, finding, self.hook);
    }

    /// Whether the values themselves show their cause, so that no other needs to be considered.
    pub(super) fn is_evident(&self, differences: &[Difference]) -> bool {
        self.evidence.explain_by_values(differences).is_some()
            || Pattern::of(&Vec::from_iter(differences)) == Pattern::Rounding
    }

    pub(super) fn has_divergence(&self) -> bool {
        self.count.get() > 0
    }

    /// Makes every kind of difference new again.
    pub(super) fn forget_differences(&self) {
        self.kinds.take();
        self.count.take();
        self.advice.take();
    }

    /// Whether a difference at `place` would be reported.
    pub(super) fn is_new(&self, subject: &Subject, place: &Place) -> bool {
        let kinds = self.kinds.borrow();
        self.count.get() <= MAX_REPORTS && kinds.len() < MAX_KINDS && !kinds.contains(&subject.kind(place))
    }

    /// Keeps differences at `place` from being reported. Returns whether it was new.
    pub(super) fn remember(&self, subject: &Subject, place: &Place) -> bool {
        self.is_new(subject, place) && self.kinds.borrow_mut().insert(subject.kind(place))
    }

    /// Prints a message, unless it has been printed before.
    pub(super) fn note(&self, text: String) {
        let mut notes = self.notes.borrow_mut();
        if notes.len() < MAX_NOTES && !notes.contains(&text) {
            announce(&text);
            notes.insert(text);
        }
    }

    /// Reports a finding that has a new kind of difference.
    pub(super) fn report(&self, subject: &Subject, mut finding: Finding<'_>) {
        for found in finding.differences.extract_if(.., |found| matches!(found.place, Place::OtherHeader(_)))
        {
            let name = excerpt(&found.place.to_string(), VALUE_LENGTH);
            self.note(format!(
                "the copies send different values in {name}, which is harmless unless clients use it"
            ));
        }
        if finding.differences.iter().filter(|found| self.remember(subject, &found.place)).count() == 0 {
            return;
        }
        if self.count.replace(self.count.get() + 1) == MAX_REPORTS {
            return announce(&format!("more responses differ; only {MAX_REPORTS} kinds are shown"));
        }
        let is_header_only = finding.differences.iter().all(|found| found.place.is_header());
        let compared = match subject.source {
            Source::StateCheck => Compared::StateChecks,
            Source::Command if !is_header_only => Compared::Digests,
            Source::Command | Source::Read => Compared::Samples,
        };
        self.announce_difference(compared, &describe(subject, &finding));
        if !self.explain_by_session(subject, &finding) {
            self.explain(subject.source, &finding, self.hook.for_server_of(&finding.responses));
        }
    }

    /// Prints a report, and repeats its first line at the end of the run.
    pub(super) fn announce_difference(&self, compared: Compared, text: &str) {
        announce(text);
        let topic = Topic::Difference(self.class.clone(), compared);
        recap().add(Group::CopiesDiffer, topic, text.lines().next().unwrap_or_default());
    }

    /// Weighs the evidence that responses and files have in common.
    fn explain(&self, source: Source, finding: &Finding<'_>, hook: Hook) {
        if let Some(cause) = self.evidence.explain_by_values(&finding.differences) {
            return self.advise_once(cause);
        }
        if !finding.differences.iter().all(is_duration) {
            self.suspect_call();
        }
        if self.explain_by_key(finding) {
            return;
        }
        let advice = self
            .explain_by_restore(finding)
            .unwrap_or_else(|| advise(source, &finding.differences, hook, &self.evidence));
        self.advise_once(&advice);
    }

    fn advise_once(&self, advice: &str) {
        // The last line has the flags.
        if self.advice.borrow_mut().insert(advice.lines().last().unwrap_or_default().into()) {
            announce(&self.for_class(advice));
        }
    }

    /// Names the snapshot, if the copies that differ are those that restored it.
    fn explain_by_restore(&self, Finding { names, differences, .. }: &Finding<'_>) -> Option<String> {
        if self.evidence.trial != Trial::Live {
            return None;
        }
        let restored: Vec<_> = names.iter().map(|name| self.restored.get(*name)?.get()).collect();
        let mut positions = differences.iter().map(|found| distinguishing_restore(&restored, &found.values));
        let position = positions.next().flatten().filter(|_| positions.all(|other| other.is_some()))?;
        let fact = format!("Only a copy that restored the snapshot at position {position} differs.");
        Some(self.evidence.after_restore(&fact, Pattern::of(&Vec::from_iter(differences))))
    }

    /// Reports a session that only one copy has. Returns whether no other advice is needed.
    fn explain_by_session(&self, subject: &Subject, finding: &Finding<'_>) -> bool {
        if subject.source != Source::Command || self.evidence.trial != Trial::Live {
            return false;
        }
        let Finding { names, differences, .. } = finding;
        let Some(advice) = self.sessions.explain(&subject.method, &subject.target, names, differences) else {
            return false;
        };
        self.advise_once(&advice);
        // A replicated read still needs the hook to create the same session in every copy.
        matches!(self.hook, Hook::On)
    }

    /// Reports what points to a wrong key. Returns whether that is the likeliest cause.
    fn explain_by_key(&self, Finding { position, names, differences, .. }: &Finding<'_>) -> bool {
        // The later trials follow a replay that has confirmed the key.
        if !self.evidence.has_keys || !matches!(self.evidence.trial, Trial::Live | Trial::Replay) {
            return false;
        }
        let swap =
            self.reordering.as_ref().and_then(|(name, file)| Some((name, Swap::find(file, *position)?)));
        let reordering = swap.as_ref().and_then(|(name, _)| names.iter().position(|other| other == name));
        let has_overlapped = swap.as_ref().is_some_and(|(_, swap)| swap.includes(*position));
        let suspicion = suspect_key(differences, Overlap { reordering, has_overlapped }, self.hook);
        if suspicion == Suspicion::None {
            return false;
        }
        if let Some((name, swap)) = swap {
            announce(&format!("{name} {swap}"));
        }
        if suspicion == Suspicion::Likely {
            announce(&format!(
                "{WRONG_KEY}\nIf the copies also differ without keys, the application is not deterministic."
            ));
            return true;
        }
        self.note(
            "If commands with different keys share these values, the key is wrong. Otherwise, see the advice below."
                .into(),
        );
        false
    }
}

fn describe(subject: &Subject, Finding { position, names, responses, differences }: &Finding<'_>) -> String {
    let mut lines = vec![format!("DIVERGED at position {position}: {}", subject.title)];
    if !differences.iter().all(|found| found.place.is_header()) {
        let bodies = excerpts(responses.iter().map(Response::body), BODY_LENGTH);
        for ((name, response), body) in names.iter().zip(responses).zip(bodies) {
            lines.push(format!("  {name}: {} {body}", response.status));
        }
    }
    let mut places = BTreeSet::new();
    let detailed = differences.iter().filter(|found| !matches!(found.place, Place::Status | Place::Body));
    for found in detailed.filter(|found| places.insert(found.place.generalized())).take(MAX_SHOWN_PLACES) {
        let values = excerpts(found.values.iter().cloned(), VALUE_LENGTH);
        lines.push(format!("  {}: {}", excerpt(&found.place.to_string(), VALUE_LENGTH), values.join(" | ")));
    }
    lines.join("\n")
}
