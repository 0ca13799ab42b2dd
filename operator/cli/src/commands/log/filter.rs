//! The filters of `decree log`.

use decree_sidecar::backup::Point;
use decree_sidecar::inspect::Query;
use decree_wire::position::Position;

use crate::util::time::point;

const PAGE_SIZE: usize = 1000;

#[derive(Debug, clap::Args)]
pub(super) struct Filter {
    /// Only commands at or after this position or time
    #[arg(long, value_name = "POSITION|TIME", value_parser = point, conflicts_with = "all")]
    since: Option<Point>,
    /// Only commands at or before this position or time
    #[arg(long, value_name = "POSITION|TIME", value_parser = point, conflicts_with_all = ["all", "follow"])]
    until: Option<Point>,
    /// Only requests that begin with this path or URL, optionally after a method, as in 'POST /pay'
    ///
    /// Case and percent-encoding do not matter.
    #[arg(long, value_name = "PREFIX", conflicts_with = "all")]
    path: Option<String>,
    /// Only commands with this ID
    #[arg(long, conflicts_with = "all")]
    id: Option<String>,
    /// Only commands with this CloudEvents type
    #[arg(long = "type", value_name = "TYPE", conflicts_with = "all")]
    kind: Option<String>,
    /// Only commands with this outcome in some class: 402, 4xx, ordered, aborted, duplicate, void or skipped
    // A followed command has no outcome yet when it is read.
    #[arg(long, value_parser = status, conflicts_with_all = ["all", "follow"])]
    status: Option<String>,
}

impl Filter {
    /// The query for the page that starts at `from`. `None` without any filter.
    pub(super) fn query(&self, from: Option<u64>) -> Option<Query> {
        let time =
            |point: &Option<Point>| if let Some(Point::Time(time)) = point { Some(*time) } else { None };
        let position =
            |point: &Option<Point>| if let Some(Point::Position(at)) = point { Some(*at) } else { None };
        let query = Query {
            from: position(&self.since),
            before: position(&self.until).map(Position::next),
            since: time(&self.since),
            until: time(&self.until),
            path: self.path.clone(),
            id: self.id.clone(),
            kind: self.kind.clone(),
            status: self.status.clone(),
            ..Query::default()
        };
        let from = query.from.max(from.map(Position));
        (query != Query::default()).then_some(Query {
            from,
            oldest_first: true,
            limit: Some(PAGE_SIZE),
            ..query
        })
    }
}

fn status(text: &str) -> Result<String, String> {
    let query = Query { status: Some(text.into()), ..Query::default() };
    query.validate().map(|()| text.into()).map_err(|error| error.to_string())
}
