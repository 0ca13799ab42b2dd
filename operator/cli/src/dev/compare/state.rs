//! Reports the first state check whose hashes differ. The sidecars keep only hashes, so it reads the state again.

use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use decree_operator::model::reasons::Group;
use decree_wire::comparison::StateHash;
use decree_wire::settings::ClassSettings;
use http::{Request, header};
use tokio::sync::watch;
use tokio::time::timeout;

use super::advice::Source;
use super::report::{Reports, Subject};
use super::sample::{self, Sample, Sampler};
use crate::client::sidecar::status::Status;
use crate::dev::agent::Agent;
use crate::dev::class::Statuses;
use crate::dev::console::{Compared, report};
use crate::render::compare::difference::{Place, between};
use crate::util::output::excerpt;

const TIMEOUT: Duration = Duration::from_secs(10);
const PLACE_LENGTH: usize = 80;

pub(super) async fn run(
    agents: &[Agent],
    class: &ClassSettings,
    mut statuses: watch::Receiver<Statuses>,
    reports: &Reports,
) {
    let pointers = &class.extensions.state_ignore;
    let mut outdated = None;
    let (names, StateHash { position, path, .. }, sample) = loop {
        let difference = |all: &Statuses| {
            first_difference(agents, all).filter(|[(_, hash), _]| Some(hash.position) > outdated)
        };
        let found = statuses.wait_for(|all| difference(all).is_some()).await;
        let found = found.ok().and_then(|all| Some((difference(&all)?, sample::ready(agents, &all))));
        let Some(([(agent, hash), (other, _)], ready)) = found else { return };
        let names = format!("{} and {}", agent.name, other.name);
        let sample = timeout(TIMEOUT, read(&hash.path, pointers, &ready)).await;
        let is_confirmed = match &sample {
            Ok(Ok(sample)) => !sample.finding.differences.is_empty() || !sample.volatile.is_empty(),
            _ => false,
        };
        // The first hashes of a run may precede the settings entry with its pointers.
        if is_confirmed || pointers.is_empty() || outdated.replace(hash.position).is_some() {
            break (names, hash, sample);
        }
    };
    let title = format!("{names} respond differently to GET {path}");
    let subject = Subject::new(Source::StateCheck, "GET", &path, &title);
    let unsuitable = |place: &Place, why: &str| {
        let place = excerpt(&place.to_string(), PLACE_LENGTH);
        let advice = format!(
            "GET {path} is unsuitable as a state check, because {place} {why}. Use a path without it, or \
             --state-check-ignore."
        );
        report(Group::Advice, &reports.for_class(&advice));
    };
    match sample {
        Ok(Ok(Sample { mut finding, .. })) if !finding.differences.is_empty() => {
            let first = finding.differences[0].place.clone();
            for agent in agents {
                agent.state_difference.replace(Some(excerpt(&first.to_string(), PLACE_LENGTH)));
            }
            let ignored = class.extensions.digest_ignore.concat();
            finding.responses =
                finding.responses.into_iter().map(|response| response.without(&ignored)).collect();
            let remaining = between(&finding.responses);
            finding.differences.retain(|found| remaining.iter().any(|other| other.place == found.place));
            if finding.differences.is_empty() {
                unsuitable(&first, "differs, and digestIgnore does not apply to state checks");
            }
            reports.report(&subject, finding);
        }
        Ok(Ok(Sample { volatile, .. })) if !volatile.is_empty() => {
            unsuitable(&volatile[0], "changes from one read to the next");
        }
        _ => reports.announce_difference(
            Compared::StateChecks,
            &format!("DIVERGED at position {position}: {}", subject.title),
        ),
    }
}

/// Two agents, each with its state check.
pub(super) type Copies<'a> = [(&'a Agent, StateHash); 2];

pub(super) fn state_of(status: &Option<Status>) -> Option<&StateHash> {
    status.as_ref()?.replica.as_ref()?.state_check.as_ref()
}

/// Two agents whose state checks differ at the same position.
pub(super) fn first_difference<'a>(agents: &'a [Agent], statuses: &Statuses) -> Option<Copies<'a>> {
    let states = agents.iter().zip(statuses).filter_map(|(agent, status)| Some((agent, state_of(status)?)));
    states.clone().find_map(|(agent, hash)| {
        let (other, other_hash) =
            states.clone().find(|(_, state)| state.position == hash.position && *state != hash)?;
        Some([(agent, hash.clone()), (other, other_hash.clone())])
    })
}

/// Reads from the applications themselves, as the sidecars do.
async fn read<'a>(path: &str, ignored: &[String], agents: &[&'a Agent]) -> Result<Sample<'a>> {
    let request = &Request::get(path).header(header::HOST, "127.0.0.1").body(Bytes::new())?;
    let is_wanted = &|place: &Place| !place.is_header();
    Sampler { request, address: |agent| agent.application, ignored, is_wanted }.take(agents).await
}
