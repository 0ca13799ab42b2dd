//! Schedules: requests that every replica delivers once for each due time.
//!
//! The log's settings hold each [`Schedule`]. When one is due, a sidecar appends a [`Trigger`], which replicas replace
//! with the schedule's request. Only that sidecar evaluates the [`Timetable`].

use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use croner::{Cron, YEAR_UPPER_LIMIT};
use jiff1::tz::{TimeZone, TimeZoneDatabase};
use jiff1::{Timestamp, ZonedDateTime};
use serde::{Deserialize, Serialize};

use crate::shown::truncate;

/// Maximum size of a request's body in bytes. All schedules must fit in one settings entry.
const MAX_BODY: usize = 2048;
/// Maximum size of a request's path and query in bytes.
const MAX_PATH: usize = 1024;
/// The length of an average Gregorian year.
const YEAR_MS: i64 = 31_556_952_000;

/// A request and its due times.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Schedule {
    /// When the request is due.
    pub timetable: Timetable,
    /// The HTTP method.
    pub method: String,
    /// Path and query, beginning with `/`.
    pub path: String,
    /// The body, as JSON text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
}

impl Schedule {
    /// Returns a message for each validation error. Each begins with the name of a field in the engine's spec.
    #[must_use]
    pub fn validation_errors(&self) -> Vec<String> {
        let body = self.body.as_deref().and_then(|body| match serde_json::from_str(body) {
            Ok(serde::de::IgnoredAny) if body.len() <= MAX_BODY => None,
            Ok(_) => Some(format!("request.bodyJson is over the limit of {MAX_BODY} bytes")),
            Err(error) => Some(format!("request.bodyJson is not JSON: {error}")),
        });
        let request = self.request_error().map(String::from);
        [self.timetable.validation_error(), request, body].into_iter().flatten().collect()
    }

    /// Why the request cannot be sent, if it cannot.
    #[must_use]
    pub fn request_error(&self) -> Option<&'static str> {
        let Self { method, path, .. } = self;
        if http::Method::from_bytes(method.as_bytes()).is_err() || method.eq_ignore_ascii_case("CONNECT") {
            return Some("request.method must be an HTTP method other than CONNECT");
        }
        let is_path = path.starts_with('/') && path.parse::<http::uri::PathAndQuery>().is_ok();
        (!is_path || path.len() > MAX_PATH)
            .then_some("request.path must be a percent-encoded path and query that begins with /")
    }
}

/// A cron expression in a time zone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct Timetable {
    /// Five fields, or six that begin with the seconds.
    pub cron: String,
    /// An IANA name. `None` means UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
}

impl Timetable {
    /// Parses the expression, and looks up the zone in the database that is compiled into this build.
    ///
    /// # Errors
    /// Returns a message that begins with the name of the invalid field.
    pub fn parse(&self) -> Result<DueTimes, String> {
        let parser = CronParser::builder().seconds(Seconds::Optional).year(Year::Disallowed);
        let cron = parser.fixed_time_rule(FixedTimeRule::NoWildcard).build().parse(&self.cron);
        let cron = cron.map_err(|error| {
            let why = truncate(error.to_string().trim_end_matches('.'));
            format!("cron must have five fields as in \"*/5 * * * *\", or six with seconds first ({why})")
        })?;
        let zone = match &self.time_zone {
            None => TimeZone::UTC,
            Some(name) => TimeZoneDatabase::bundled().get(name).map_err(|_| {
                format!("timeZone {:?} is unknown: use an IANA name such as Europe/Paris", truncate(name))
            })?,
        };
        Ok(DueTimes { cron, zone })
    }

    fn validation_error(&self) -> Option<String> {
        // A search gives up at the library's last year. Starting 40 years before that keeps it short, and covers every
        // combination of date and weekday.
        let start = i64::from(YEAR_UPPER_LIMIT - 1970 - 40) * YEAR_MS;
        match self.parse() {
            Ok(times) if times.first_after(start).is_some() => None,
            Ok(_) => Some(format!("cron {:?} is never due: check its day and month", truncate(&self.cron))),
            Err(error) => Some(error),
        }
    }
}

/// The due times of a [`Timetable`], in milliseconds since the Unix epoch.
///
/// When daylight saving time skips a fixed time of day, it is due at the end of the gap. When it repeats one, only the
/// first is due. An expression with `*` or a step in its time of day is due whenever the clock shows a matching time.
#[derive(Clone, Debug)]
pub struct DueTimes {
    cron: Cron,
    zone: TimeZone,
}

impl DueTimes {
    /// The first due time after `time`.
    #[must_use]
    pub fn first_after(&self, time: i64) -> Option<i64> {
        let found = self.cron.find_next_occurrence(&self.whole_second(time)?, false);
        Some(found.ok()?.timestamp().as_millisecond())
    }

    /// The last due time that is not after `time`.
    #[must_use]
    pub fn last_until(&self, time: i64) -> Option<i64> {
        let found = self.cron.find_previous_occurrence(&self.whole_second(time)?, true);
        Some(found.ok()?.timestamp().as_millisecond())
    }

    fn whole_second(&self, time: i64) -> Option<ZonedDateTime> {
        Some(ZonedDateTime::new(Timestamp::from_second(time.div_euclid(1000)).ok()?, self.zone.clone()))
    }
}

/// The payload of a record of type [`crate::attributes::TYPE_SCHEDULE`]. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Trigger {
    /// The schedule's name.
    pub schedule: String,
    /// The schedule's last due time according to the proposer. Replicas ignore the trigger if theirs differs.
    pub previous: i64,
    /// The due time.
    pub due: i64,
}

impl Trigger {
    /// A trigger that moves `schedule` from the due time `previous` to `due`.
    #[must_use]
    pub fn new(schedule: &str, previous: i64, due: i64) -> Self {
        Self { schedule: schedule.to_owned(), previous, due }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delivery::{format_time, parse_time};

    fn schedule(cron: &str, zone: &str) -> Schedule {
        let timetable = Timetable { cron: cron.into(), time_zone: Some(zone.into()) };
        Schedule { timetable, method: "POST".into(), path: "/expire".into(), body: None }
    }

    /// The next four due times in Paris, as day and time in UTC. Checks that a backward search finds each too.
    fn due_in_paris(cron: &str, after: &str) -> Vec<String> {
        let times = schedule(cron, "Europe/Paris").timetable.parse().unwrap();
        let all = std::iter::successors(parse_time(after), |time| times.first_after(*time));
        let all: Vec<_> = all.skip(1).take(4).collect();
        for pair in all.windows(2) {
            assert_eq!(times.last_until(pair[1]), Some(pair[1]));
            assert_eq!(times.last_until(pair[1] - 1), Some(pair[0]));
        }
        all.iter().map(|time| format_time(*time)[8..16].to_owned()).collect()
    }

    #[test]
    fn a_fixed_time_that_daylight_saving_time_skips_is_due_at_the_end_of_the_gap() {
        let due = due_in_paris("30 2 * * *", "2026-03-27T12:00:00.5Z");
        assert_eq!(due, ["28T01:30", "29T01:00", "30T00:30", "31T00:30"]);
        let due = due_in_paris("15,45 2 * * *", "2026-03-28T01:20:00Z");
        assert_eq!(due, ["28T01:45", "29T01:00", "30T00:15", "30T00:45"]);
    }

    #[test]
    fn a_fixed_time_that_daylight_saving_time_repeats_is_due_once() {
        let due = due_in_paris("30 2,14 * * *", "2026-10-24T12:00:00Z");
        assert_eq!(due, ["24T12:30", "25T00:30", "25T13:30", "26T01:30"]);
    }

    #[test]
    fn an_interval_keeps_its_length_when_the_clocks_change() {
        let due = due_in_paris("*/30 * * * *", "2026-03-29T00:00:00Z");
        assert_eq!(due, ["29T00:30", "29T01:00", "29T01:30", "29T02:00"]);
        let due = due_in_paris("*/30 * * * *", "2026-10-25T00:00:00Z");
        assert_eq!(due, ["25T00:30", "25T01:00", "25T01:30", "25T02:00"]);
    }

    #[test]
    fn rare_dates_nicknames_and_seconds_are_valid() {
        for cron in ["0 0 29 2 *", "0 0 29 2 +MON", "@daily", "*/2 * * * * *", "0 9 * * mon-fri"] {
            assert_eq!(schedule(cron, "America/New_York").validation_errors(), [""; 0], "{cron}");
        }
    }

    #[test]
    fn each_invalid_field_is_named() {
        let valid = || schedule("* * * * *", "UTC");
        for (invalid, expected) in [
            (schedule("* * * *", "UTC"), "cron must have five fields"),
            (schedule("61 * * * *", "UTC"), "cron must have five fields"),
            (schedule("*/0 * * * *", "UTC"), "cron must have five fields"),
            (schedule("0 0 0 1 1 * 2020", "UTC"), "cron must have five fields"),
            (schedule("é é é é é", "UTC"), "cron must have five fields"),
            (schedule("0 0 30 2 *", "UTC"), "is never due"),
            (schedule("* * 2 25-31 3 +SUN", "Europe/Paris"), "is never due"),
            (schedule("* * * * *", "Europe/Lyon"), "timeZone \"Europe/Lyon\" is unknown"),
            (Schedule { method: "connect".into(), ..valid() }, "request.method"),
            (Schedule { path: "/a b".into(), ..valid() }, "request.path"),
            (Schedule { body: Some("{".into()), ..valid() }, "request.bodyJson is not JSON"),
            (Schedule { body: Some("1".repeat(MAX_BODY + 1)), ..valid() }, "over the limit"),
        ] {
            let errors = invalid.validation_errors();
            assert!(errors.len() == 1 && errors[0].contains(expected), "{invalid:?}: {errors:?}");
        }
    }
}
