//! Schedules: requests that every replica delivers once for each due time.
//!
//! The log's settings hold each [`Schedule`]. When one is due, a sidecar appends a [`Trigger`], which replicas replace
//! with the schedule's request. Only that sidecar evaluates the [`Timetable`].

use croner::{Cron, YEAR_UPPER_LIMIT};
use jiff1::tz::{TimeZone, TimeZoneDatabase};
use jiff1::{Timestamp, ZonedDateTime};
use serde::{Deserialize, Serialize};

use crate::shown::truncate;

mod expression;
mod interval;

use expression::Expression;
use interval::Interval;

/// Maximum size of a request's body in bytes. All schedules must fit in one settings entry.
const MAX_BODY: usize = 2048;
/// Maximum size of a request's path and query in bytes.
const MAX_PATH: usize = 1024;
/// The length of an average Gregorian year.
const YEAR_MS: i64 = 31_556_952_000;
const NEVER_DUE: &str = "is never due: check its day and month";

/// A request and its due times.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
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
    pub fn validation_errors(&self) -> Vec<String> {
        self.timetable.validation_error().into_iter().chain(self.request_validation_errors()).collect()
    }

    /// The validation errors that are not about the timetable.
    pub fn request_validation_errors(&self) -> Vec<String> {
        let body = self.body.as_deref().and_then(|body| match serde_json::from_str(body) {
            Ok(serde::de::IgnoredAny) if body.len() <= MAX_BODY => None,
            Ok(_) => Some(format!("request.bodyJson is over the limit of {MAX_BODY} bytes")),
            Err(error) => Some(format!("request.bodyJson is not JSON: {error}")),
        });
        let request = self.request_error().map(String::from);
        [request, body].into_iter().flatten().collect()
    }

    /// Why the request cannot be sent, if it cannot.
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
pub struct Timetable {
    /// What a Kubernetes CronJob accepts, or six fields that begin with the seconds.
    pub cron: String,
    /// An IANA name. `None` means UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
}

impl Timetable {
    /// A timetable that has not been validated.
    pub fn new(cron: &str, time_zone: Option<&str>) -> Self {
        Self { cron: cron.to_owned(), time_zone: time_zone.map(str::to_owned) }
    }

    /// Parses the expression, and looks up the zone in the database that is compiled into this build.
    ///
    /// # Errors
    /// Returns a message that begins with the name of the invalid field.
    pub fn parse(&self) -> Result<DueTimes, String> {
        let rule = match Interval::parse(&self.cron) {
            Some(interval) => interval.map(Rule::Interval),
            None => Expression::parse(&self.cron).map(|expression| Rule::Cron(Box::new(expression.cron))),
        };
        let rule = rule.map_err(|error| self.message(&error))?;
        let zone = match &self.time_zone {
            None => TimeZone::UTC,
            Some(name) => TimeZoneDatabase::bundled().get(name).map_err(|_| {
                format!("timeZone {:?} is unknown: use an IANA name such as Europe/Paris", truncate(name))
            })?,
        };
        Ok(DueTimes { rule, zone })
    }

    /// This timetable in the dialect that the sidecars of all releases evaluate alike. An expression that is already in it
    /// keeps its text, because a changed timetable forgets its last due time. So do intervals and invalid expressions.
    #[must_use]
    pub fn portable(self) -> Self {
        match Expression::parse(&self.cron) {
            Ok(expression) => Self { cron: expression.text, ..self },
            Err(_) => self,
        }
    }

    /// Where the expression can be parsed, but may not mean what its author intended. Each message begins with `cron`.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings: Vec<String> = match Interval::parse(&self.cron) {
            Some(interval) => interval.ok().and_then(Interval::warning).into_iter().collect(),
            None => Expression::parse(&self.cron).map(|expression| expression.warnings).unwrap_or_default(),
        };
        warnings.extend(self.parse().is_ok_and(|times| times.is_empty()).then(|| NEVER_DUE.to_owned()));
        warnings.iter().map(|warning| self.message(warning)).collect()
    }

    fn validation_error(&self) -> Option<String> {
        self.parse().map_or_else(Some, |times| times.is_empty().then(|| self.message(NEVER_DUE)))
    }

    fn message(&self, predicate: &str) -> String {
        format!("cron {:?} {predicate}", truncate(&self.cron))
    }
}

/// The due times of a [`Timetable`], in milliseconds since the Unix epoch.
///
/// When daylight saving time skips a fixed time of day, it is due at the end of the gap. When it repeats one, only the
/// first is due. An expression with `*` or a step in its time of day is due whenever the clock shows a matching time.
#[derive(Clone, Debug)]
pub struct DueTimes {
    rule: Rule,
    zone: TimeZone,
}

#[derive(Clone, Debug)]
enum Rule {
    Cron(Box<Cron>),
    Interval(Interval),
}

impl DueTimes {
    /// The first due time after `time`. An interval counts from `time`.
    pub fn first_after(&self, time: i64) -> Option<i64> {
        match &self.rule {
            Rule::Cron(cron) => {
                let found = cron.find_next_occurrence(&self.whole_second(time)?, false);
                Some(found.ok()?.timestamp().as_millisecond())
            }
            Rule::Interval(interval) => (time.div_euclid(1000) + interval.seconds()).checked_mul(1000),
        }
    }

    /// The last due time that is not after `time`. For an interval, use [`Self::last_between`].
    pub(crate) fn last_until(&self, time: i64) -> Option<i64> {
        let Rule::Cron(cron) = &self.rule else { return None };
        let found = cron.find_previous_occurrence(&self.whole_second(time)?, true);
        Some(found.ok()?.timestamp().as_millisecond())
    }

    /// The last due time that is not after `time`, but no earlier than the due time `first`.
    pub fn last_between(&self, first: i64, time: i64) -> i64 {
        first.max(match &self.rule {
            Rule::Cron(_) => self.last_until(time).unwrap_or(first),
            Rule::Interval(interval) => time - (time - first).rem_euclid(interval.seconds() * 1000),
        })
    }

    /// Whether no time is ever due, as for February 30.
    pub fn is_empty(&self) -> bool {
        // A search gives up at the library's last year. Starting 40 years before that keeps it short, and covers every
        // combination of date and weekday.
        self.first_after(i64::from(YEAR_UPPER_LIMIT - 1970 - 40) * YEAR_MS).is_none()
    }

    /// Formats `time` in the timetable's zone, with a `strftime` format.
    pub fn format(&self, time: i64, format: &str) -> Option<String> {
        Some(self.whole_second(time)?.strftime(format).to_string())
    }

    fn whole_second(&self, time: i64) -> Option<ZonedDateTime> {
        Some(ZonedDateTime::new(Timestamp::from_second(time.div_euclid(1000)).ok()?, self.zone.clone()))
    }
}

/// The payload of a record of type [`crate::attributes::TYPE_SCHEDULE`]. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
    fn the_dialect_of_a_cron_job_is_translated() {
        for (written, expected) in [
            ("0/20 2/6 * * *", "*/20 2-23/6 * * *"),
            ("0 0 1/1 feb/3 MON/2", "0 0 1-31/1 feb-12/3 MON-6/2"),
            ("0 0 */1 * MON", "0 0 * * MON"),
            ("0 0 13 * 1,?", "0 0 13 * *"),
            ("? ?/2 * ? *", "* */2 * * *"),
            (",1,,+2, *-5 * * 0-sun", "1,2 * * * 0-0"),
            ("*/86400 * * * *", "*/60000 * * * *"),
        ] {
            assert_eq!(Timetable::new(written, None).portable().cron, expected);
        }
    }

    #[test]
    fn an_expression_that_needs_no_translation_keeps_its_text() {
        for cron in ["*/1  0 */1 * *", "0 0 9 ? * sat-sun", "0 0 L,15W * +5#2,FRIL", "0 0 */2 * 7", "@Daily"]
        {
            let timetable = Timetable::new(cron, None).portable();
            assert_eq!((timetable.cron.as_str(), timetable.validation_error()), (cron, None));
        }
    }

    #[test]
    fn days_and_steps_mean_what_they_do_in_a_cron_job() {
        // June 1 is a Monday.
        let days = |cron| due_in_paris(cron, "2026-06-01T00:00:00Z").join(" ").replace("T10:00", "");
        assert_eq!(days("0 12 */1 * TUE"), "02 09 16 23");
        assert_eq!(days("0 12 */2 * TUE"), "01 02 03 05");
        assert_eq!(days("0 12 * * 1/2"), "01 03 05 08");
        let due = due_in_paris("0 0/1 * * *", "2026-10-24T23:30:00Z");
        assert_eq!(due, ["25T00:00", "25T01:00", "25T02:00", "25T03:00"]);
    }

    #[test]
    fn every_takes_a_go_duration_and_rounds_it_to_seconds() {
        for (duration, seconds) in [
            ("5m", 300),
            ("1h30m", 5400),
            (".5h", 1800),
            ("1s4.1m", 247),
            ("2500ms", 2),
            ("0", 1),
            ("-5m", 1),
        ] {
            let times = Timetable::new(&format!("@every {duration}"), None).parse().unwrap();
            assert_eq!(times.first_after(7999), Some((7 + seconds) * 1000), "{duration}");
        }
    }

    #[test]
    fn a_likely_misunderstanding_gets_a_warning() {
        for (cron, expected) in [
            ("*/90 * * * *", "\"@every 90m\""),
            ("0 3/48 * * *", "only hour 3"),
            ("0 0 */45 * *", "\"@every 1080h\""),
            ("0 0 9 ? * 2-6", "TUE here but MON in Quartz"),
            ("0 9 * * 7#1", "SUN here but SAT in Quartz"),
            ("@every 500ms", "due every 1s"),
            ("0 0 31 2 *", "never due"),
        ] {
            let warnings = Timetable::new(cron, None).warnings();
            assert!(warnings.len() == 1 && warnings[0].contains(expected), "{cron}: {warnings:?}");
        }
        for cron in ["*/60 */24 * * *", "0 9 * * 1-5", "0 0 9 ? * MON#2", "0 0 9 * * 0", "@every 90m"] {
            assert_eq!(Timetable::new(cron, None).warnings(), [""; 0], "{cron}");
        }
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
            (schedule("* * * *", "UTC"), "must have five fields"),
            (schedule("61 * * * *", "UTC"), "minute \"61\": use 0 to 59"),
            (schedule("*/0 * * * *", "UTC"), "minute \"*/0\": write a step as"),
            (schedule("0 0 0 1 1 * 2020", "UTC"), "has 7: remove the year"),
            (schedule("é é é é é", "UTC"), "invalid minute \"é\""),
            (schedule("0 23-3 * * *", "UTC"), "split it into 23-23,0-3"),
            (schedule("0 0 *,32 * 1", "UTC"), "day of the month \"32\""),
            (schedule("0 7 * * Tuesday", "UTC"), "SUN, MON, TUE"),
            (schedule("0 7 * * ? *", "UTC"), "end with a year"),
            (schedule("0 7 ? * 2 *", "UTC"), "end with a year"),
            (schedule("TZ=Asia/Tokyo 0 7 * * *", "UTC"), "set timeZone: Asia/Tokyo"),
            (schedule("@reboot", "UTC"), "use @hourly"),
            (schedule("@every 1d", "UTC"), "units h, m and s"),
            (schedule("@every 5", "UTC"), "invalid duration"),
            (schedule("@every 9999999h", "UTC"), "invalid duration"),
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
