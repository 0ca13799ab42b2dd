//! Fetches the data of each view, and limits the load that open pages put on an engine.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use decree_wire::position::EngineName;
use futures::future::join_all;
use http::StatusCode;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::history::{Counters, History};
use super::route::{Parameters, View};
use super::server::Pages;
use super::views::layout::{self, Content};
use super::views::{command, commands, divergence, engine, engines, events};
use crate::client::source::{Engine, Explanation, Source, is_not_found};
use crate::render::secrets::Secrets;

const MAX_CONCURRENT_VIEWS: usize = 2;
/// Longer than a request to a sidecar may take, so that its error is the one shown.
const VIEW_TIMEOUT: Duration = Duration::from_secs(40);
const METRICS_TIMEOUT: Duration = Duration::from_secs(2);
/// For this long, all views share the agents' statuses.
const STATUS_LIFETIME: Duration = Duration::from_secs(1);

pub(super) struct Site {
    source: Source,
    secrets: Secrets,
    permits: Semaphore,
    engines: RefCell<BTreeMap<EngineName, (Instant, Rc<Engine>)>>,
    histories: RefCell<BTreeMap<EngineName, History>>,
}

impl Pages for Site {
    async fn render(&self, path: &str, query: &str) -> (StatusCode, String) {
        let view = View::at(path);
        let parameters = Parameters::parse(query);
        let content = timeout(VIEW_TIMEOUT, Box::pin(self.content(view, &parameters))).await;
        let content = content.unwrap_or_else(|_| Err(anyhow!("no response within {VIEW_TIMEOUT:?}")));
        let mut content = content.unwrap_or_else(|error| {
            Content::error(StatusCode::SERVICE_UNAVAILABLE, "Cannot read the engine", &format!("{error:#}"))
        });
        content.is_live &= self.source.is_live();
        (content.status, layout::page(&content, view, parameters.engine().as_ref(), &self.source.describe()))
    }
}

impl Site {
    pub(super) fn new(source: Source, secrets: Secrets) -> Self {
        let permits = Semaphore::new(MAX_CONCURRENT_VIEWS);
        Self { source, secrets, permits, engines: RefCell::default(), histories: RefCell::default() }
    }

    async fn content(&self, view: Option<View>, parameters: &Parameters) -> Result<Content> {
        let _permit = self.permits.acquire().await?;
        match (view, parameters.engine()) {
            (Some(View::Engines), _) => self.list_engines(parameters).await,
            (Some(View::Engine), Some(name)) => self.overview(&name).await,
            (Some(View::Commands), Some(name)) => self.list_commands(&name, parameters).await,
            (Some(View::Command), Some(name)) => self.explain(&name, parameters).await,
            (Some(View::Divergence), Some(name)) => {
                let engine = self.engine(&name).await?;
                let mut found = Box::pin(engine.divergence()).await?;
                if let Some(found) = &mut found {
                    found.command = found.command.take().map(|command| self.shown(command));
                }
                Ok(divergence::render(&engine, found.as_ref()))
            }
            (Some(View::Events), Some(name)) => self.list_events(&name, parameters).await,
            _ => Ok(Content::error(
                StatusCode::NOT_FOUND,
                "No such page",
                "Start again from the list of engines.",
            )),
        }
    }

    async fn engine(&self, name: &EngineName) -> Result<Rc<Engine>> {
        self.engines.borrow_mut().retain(|_, (fetched, _)| fetched.elapsed() < STATUS_LIFETIME);
        if let Some((_, engine)) = self.engines.borrow().get(name) {
            return Ok(Rc::clone(engine));
        }
        let engine = Rc::new(Box::pin(self.source.engine(name)).await?);
        self.engines.borrow_mut().insert(name.clone(), (Instant::now(), Rc::clone(&engine)));
        Ok(engine)
    }

    async fn list_engines(&self, parameters: &Parameters) -> Result<Content> {
        let names = Box::pin(self.source.engines()).await?;
        let offset = parameters
            .number::<usize>("offset")
            .ok()
            .flatten()
            .filter(|offset| *offset < names.len())
            .unwrap_or(0);
        let shown = names.iter().skip(offset).take(engines::PAGE_SIZE);
        let shown = join_all(shown.map(|name| async move { (name, self.engine(name).await) })).await;
        Ok(engines::render(&shown, offset, names.len()))
    }

    async fn overview(&self, name: &EngineName) -> Result<Content> {
        let engine = self.engine(name).await?;
        if let Some(export) = &engine.export {
            return Ok(engine::render_export(&engine, export.summary()));
        }
        let is_due = self.histories.borrow().get(name).is_none_or(|history| history.is_due(Instant::now()));
        let counters = engine.agents.iter().filter(|agent| is_due && agent.ready).map(|agent| async move {
            let metrics = timeout(METRICS_TIMEOUT, Box::pin(agent.metrics())).await.ok()?.ok()?;
            Some((agent.name.clone(), Counters::parse(&metrics)))
        });
        let counters = join_all(counters).await.into_iter().flatten().collect();
        let mut histories = self.histories.borrow_mut();
        let now = Instant::now();
        histories.retain(|_, history| !history.is_expired(now));
        let history = histories.entry(name.clone()).or_default();
        // Another request may have taken a sample meanwhile.
        if is_due && history.is_due(now) {
            history.record(now, &engine.agents, counters);
        }
        Ok(engine::render(&engine, history))
    }

    async fn list_commands(&self, name: &EngineName, parameters: &Parameters) -> Result<Content> {
        let query = match parameters.query() {
            Ok(query) => query,
            Err(why) => return Ok(commands::render_invalid(name, parameters, &why)),
        };
        let engine = self.engine(name).await?;
        let page = Box::pin(engine.page(&query)).await?;
        Ok(commands::render(name, parameters, &query, &page))
    }

    async fn list_events(&self, name: &EngineName, parameters: &Parameters) -> Result<Content> {
        let engine = self.engine(name).await?;
        if engine.export.is_some() {
            return Ok(events::render_none("An export sends no events."));
        }
        if engine.reported_subscriptions()?.is_empty() {
            return Ok(events::render_none("To send events, add a subscription to `spec.subscriptions`."));
        }
        let subscriptions = match engine.subscription_names(parameters.get("subscription")) {
            Ok(subscriptions) => subscriptions,
            Err(error) => {
                return Ok(Content::error(StatusCode::NOT_FOUND, "No such subscription", &error.to_string()));
            }
        };
        Ok(events::render(name, &Box::pin(engine.event_lists(&subscriptions)).await?))
    }

    async fn explain(&self, name: &EngineName, parameters: &Parameters) -> Result<Content> {
        let engine = self.engine(name).await?;
        let found = match (parameters.get("search"), parameters.lookup()) {
            (Some(text), _) => Box::pin(engine.search(text)).await,
            (None, Ok(lookup)) => Box::pin(engine.explain(&lookup)).await.map(|found| (found, None)),
            (None, Err(why)) => return Ok(Content::error(StatusCode::BAD_REQUEST, "Invalid search", &why)),
        };
        match found {
            Err(error) if is_not_found(&error) => {
                Ok(Content::error(StatusCode::NOT_FOUND, "No such command", &format!("{error:#}")))
            }
            found => found.map(|(explanation, other)| command::render(name, &self.shown(explanation), other)),
        }
    }

    fn shown(&self, mut explanation: Explanation) -> Explanation {
        if self.secrets.are_masked() {
            explanation.mask_secrets();
        }
        explanation
    }
}
