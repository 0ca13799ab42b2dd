//! Reads stories, pages and entries, from an export or through the agents.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_sidecar::inspect::{Cause, Error, FoundIn, Lookup, Page, Query, Story};
use decree_wire::position::Position;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::agent::Agent;
use super::engine::Engine;
use crate::client::sidecar::entry::Entry;
use crate::client::sidecar::status_code;

/// How long to wait for an entry that is known to exist.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How many agents are asked before an error is returned.
const MAX_ATTEMPTS: usize = 3;

/// Whether `error` says that the source has no such command.
pub(crate) fn is_not_found(error: &anyhow::Error) -> bool {
    status_code(error) == Some(404) || matches!(error.downcast_ref::<Error>(), Some(Error::NotFound(_)))
}

impl Engine {
    pub(crate) async fn page(&self, query: &Query) -> Result<Page> {
        query.validate()?;
        match &self.export {
            Some(export) => Ok(Box::pin(export.file.list(query)).await?),
            None => Box::pin(self.ask(|_| true, &query.target())).await,
        }
    }

    /// A page without commands. It says where the retained log starts, and why if that is after `from`.
    pub(crate) async fn start(&self, from: Option<Position>) -> Result<Page> {
        self.page(&Query { from, before: Some(Position(0)), ..Query::default() }).await
    }

    /// An outcome's event has its command's ID. Without a source, that ID means the first command of such a chain.
    pub(super) async fn story(&self, lookup: &Lookup) -> Result<Story> {
        let mut story = Box::pin(self.merged_story(lookup)).await?;
        while lookup.position.is_none()
            && lookup.source.is_none()
            && let Some(id) = &lookup.id
            && let Some(Cause::Event { position, .. }) = story.cause
            && position < story.position
        {
            let by_position = Lookup { position: Some(position), ..Lookup::default() };
            match Box::pin(self.merged_story(&by_position)).await {
                Ok(cause) if cause.request.as_ref().is_some_and(|request| request.id == *id) => story = cause,
                Err(error) if !is_not_found(&error) => return Err(error),
                _ => break,
            }
        }
        Ok(story)
    }

    /// Asks an agent of each class, because only those have the class's deduplication window and snapshots.
    async fn merged_story(&self, lookup: &Lookup) -> Result<Story> {
        if let Some(export) = &self.export {
            return Ok(Box::pin(export.file.story(lookup)).await?);
        }
        let classes: BTreeSet<_> =
            self.ranked().into_iter().filter_map(|(agent, _)| agent.class.as_deref()).collect();
        let mut found = None;
        let mut failure = None;
        for &class in &classes {
            match self.ask::<Story>(|agent| agent.is_in(class), &lookup.target()).await {
                Ok(story) => {
                    found = Some((class, story));
                    break;
                }
                // A class that cannot be asked may have the command.
                Err(error) => failure = failure.filter(|earlier| !is_not_found(earlier)).or(Some(error)),
            }
        }
        let (first, mut story) = found.ok_or_else(|| failure.unwrap_or_else(|| self.no_agent()))?;
        let target = Lookup { position: Some(story.position), ..Lookup::default() }.target();
        let mut asked = vec![first];
        for class in classes.into_iter().filter(|class| *class != first) {
            match self.ask::<Story>(|agent| agent.is_in(class), &target).await {
                Ok(mut other) if story.found_in == FoundIn::Trimmed && other.found_in != FoundIn::Trimmed => {
                    for earlier in &asked {
                        other.merge_class(earlier, story.clone());
                    }
                    story = other;
                }
                Ok(other) if other.is_indexing() => {}
                Ok(other) => story.merge_class(class, other),
                Err(error) if is_not_found(&error) => {}
                Err(error) => {
                    story.incomplete = true;
                    story.notes.push(format!("The agents of class {class} could not be asked: {error:#}"));
                }
            }
            asked.push(class);
        }
        Ok(story)
    }

    /// Passes the entries at `positions` to `visit` until it returns `false`. The log must reach the last position.
    pub(crate) async fn entries(
        &self,
        positions: Range<Position>,
        mut visit: impl FnMut(&Entry) -> bool,
    ) -> Result<()> {
        if let Some(export) = &self.export {
            let mut result = Ok(true);
            let parse = |_: Position, line: String| {
                result = Entry::parse(line).map(|entry| visit(&entry));
                matches!(result, Ok(true))
            };
            Box::pin(export.file.lines(positions, parse)).await?;
            return result.map(|_| ());
        }
        let (agent, _) = self.furthest()?;
        let mut entries = agent.connect().await?.entries(Some(positions.start.0)).await?;
        loop {
            let entry = timeout(READ_TIMEOUT, entries.next()).await.ok();
            let entry = entry
                .with_context(|| format!("pod {} sent no entry within {READ_TIMEOUT:?}", agent.name))??;
            ensure!(entry.position < positions.end.0, "the log has changed. Try again.");
            if !visit(&entry) || entry.position + 1 == positions.end.0 {
                return Ok(());
            }
        }
    }

    /// Asks the best of the selected agents, and the next if that one is busy, unreachable or too old.
    async fn ask<T: DeserializeOwned>(&self, selects: impl Fn(&Agent) -> bool, target: &str) -> Result<T> {
        let mut failure = None;
        for (agent, _) in self.ranked().into_iter().filter(|(agent, _)| selects(agent)).take(MAX_ATTEMPTS) {
            match Box::pin(agent.get(target)).await {
                Err(error) if !matches!(status_code(&error), Some(400 | 404)) => {
                    failure = Some(error.context(format!("cannot query {}", agent.name)));
                }
                result => return result,
            }
        }
        Err(failure.unwrap_or_else(|| self.no_agent()))
    }
}
