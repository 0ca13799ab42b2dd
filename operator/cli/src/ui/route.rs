//! The page's URLs. All views are in one directory, so relative links keep the token.

use std::collections::BTreeMap;
use std::str::FromStr;

use decree_sidecar::inspect::{Lookup, Query};
use decree_wire::position::{EngineName, Position};
use jiff::civil::DateTime;
use jiff::tz::Offset;
use url::form_urlencoded;

use crate::util::object_name;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum View {
    Engines,
    Engine,
    Commands,
    Command,
    Divergence,
    Events,
}

impl View {
    pub(super) fn at(path: &str) -> Option<Self> {
        let all =
            [Self::Engines, Self::Engine, Self::Commands, Self::Command, Self::Divergence, Self::Events];
        all.into_iter().find(|view| view.path() == path)
    }

    pub(super) fn path(self) -> &'static str {
        match self {
            Self::Engines => "",
            Self::Engine => "engine",
            Self::Commands => "commands",
            Self::Command => "command",
            Self::Divergence => "divergence",
            Self::Events => "events",
        }
    }

    pub(super) fn link(self, engine: &EngineName) -> String {
        Parameters::default().with("engine", engine).link(self)
    }
}

pub(super) fn command_link(engine: &EngineName, position: Position) -> String {
    format!("{}&position={}", View::Command.link(engine), position.0)
}

pub(super) fn events_link(engine: &EngineName, subscription: &str) -> String {
    Parameters::default().with("engine", engine).with("subscription", subscription).link(View::Events)
}

/// A query string. An empty value counts as absent, because a form sends all its fields. Errors are for the user.
#[derive(Clone, Debug, Default)]
pub(super) struct Parameters(BTreeMap<String, String>);

impl Parameters {
    pub(super) fn parse(query: &str) -> Self {
        Self(form_urlencoded::parse(query.as_bytes()).into_owned().collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    pub(super) fn with(&self, name: &str, value: impl ToString) -> Self {
        let mut changed = self.clone();
        changed.0.insert(name.into(), value.to_string());
        changed
    }

    pub(super) fn link(&self, view: View) -> String {
        let pairs = self.0.iter().filter(|(_, value)| !value.is_empty());
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
        format!("./{}?{query}", view.path())
    }

    /// The parts are checked, because they become part of requests to Kubernetes.
    pub(super) fn engine(&self) -> Option<EngineName> {
        let (namespace, name) = self.get("engine")?.split_once('/')?;
        Some(EngineName {
            namespace: object_name::name(namespace).ok()?,
            name: object_name::name(name).ok()?,
        })
    }

    pub(super) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, String> {
        self.get(name).map(str::parse).transpose().map_err(|_| format!("`{name}` must be a number."))
    }

    pub(super) fn lookup(&self) -> Result<Lookup, String> {
        let position = self.number("position")?.map(Position);
        let id = self.get("id").map(str::to_owned);
        if position.is_none() && id.is_none() {
            return Err("Enter a command's ID or position.".into());
        }
        Ok(Lookup { position, id, source: self.get("source").map(str::to_owned) })
    }

    pub(super) fn query(&self) -> Result<Query, String> {
        let text = |name: &str| self.get(name).map(str::to_owned);
        let from = self.number("from")?.map(Position);
        let query = Query {
            before: self.number("before")?.map(Position),
            from,
            oldest_first: from.is_some(),
            since: self.second("since")?.map(|second| second * 1000),
            until: self.second("until")?.map(|second| second * 1000 + 999),
            path: text("path"),
            kind: text("type"),
            status: text("status"),
            id: text("id"),
            ..Query::default()
        };
        query.validate().map_err(|error| error.to_string())?;
        Ok(query)
    }

    /// The time in the only notation that a form's field accepts.
    pub(super) fn field_time(&self, name: &str) -> Option<String> {
        let time = jiff::Timestamp::from_second(self.second(name).ok()??).ok()?;
        Some(time.strftime("%Y-%m-%dT%H:%M:%S").to_string())
    }

    /// Without an offset, as a form sends it, a time is in UTC.
    fn second(&self, name: &str) -> Result<Option<i64>, String> {
        let Some(text) = self.get(name) else { return Ok(None) };
        let time =
            text.parse::<jiff::Timestamp>().or_else(|_| Offset::UTC.to_timestamp(text.parse::<DateTime>()?));
        let time = time.map_err(|_| format!("`{name}` must be a time such as 2026-12-27T09:30."))?;
        Ok(Some(time.as_second()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_survive_paging_and_invalid_parameters_are_refused() {
        let form = Parameters::parse("engine=a%2Fb&path=%2Fx%26y&type=&since=1970-01-01T00%3A01");
        let link = form.with("before", 7).link(View::Commands);
        let next = Parameters::parse(link.strip_prefix("./commands?").unwrap());
        let before = Some(Position(7));
        let path = Some("/x&y".into());
        assert_eq!(next.query(), Ok(Query { before, path, since: Some(60_000), ..Query::default() }));
        assert_eq!(next.engine().unwrap().to_string(), "a/b");
        for invalid in ["before=-1", "until=soon", "status=fine"] {
            assert!(Parameters::parse(invalid).query().is_err(), "{invalid}");
        }
        for typed in ["1970-01-01 00:01:02.345", "1970-01-01T00:01:02Z", "1970-01-01T02:01:02%2B02:00"] {
            let range = Parameters::parse(&format!("until={typed}"));
            assert_eq!(range.field_time("until").unwrap(), "1970-01-01T00:01:02");
            assert_eq!(range.query().unwrap().until, Some(62_999));
        }
        assert_eq!(Parameters::parse("engine=a/../b").engine(), None);
    }
}
