//! Parses a time as RFC 3339 has it, or as `date`, Go, Git and PostgreSQL print it. It never guesses the zone.

use decree_sidecar::backup::Point;
use decree_wire::position::Position;
use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::{Offset, TimeZone};

const EXPECTED: &str = "expected a position, or a time with its offset, such as 2026-12-27T09:30:00Z";
const DATE_FORMATS: [&str; 6] =
    ["%Y-%m-%d", "%Y/%m/%d", "%a %b %d %Y", "%a %d %b %Y", "%b %d %Y", "%d %b %Y"];
const TIME_FORMATS: [&str; 4] = ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S%.f %p", "%I:%M %p"];

/// Parses a position or a time on the command line.
pub(crate) fn point(text: &str) -> Result<Point, String> {
    match text.trim().parse() {
        Ok(position) => Ok(Point::Position(Position(position))),
        Err(_) => Ok(Point::Time(parse(text, &TimeZone::system())?.as_millisecond())),
    }
}

/// An abbreviation means what it does in the `local` zone, if that zone uses it at that time.
fn parse(text: &str, local: &TimeZone) -> Result<Timestamp, String> {
    let text = text.trim();
    let unix = || Timestamp::strptime("@%s", text);
    if let Ok(time) = text.parse::<Timestamp>().or_else(|_| unix()) {
        return Ok(time);
    }
    // Go appends its monotonic clock.
    let words =
        text.split_whitespace().filter(|word| !word.starts_with("m=")).map(|word| word.trim_end_matches(','));
    let (zones, rest): (Vec<_>, Vec<_>) = words.partition(|word| is_zone(word));
    let time = civil(&rest).ok_or(EXPECTED)?;
    // Go prints the offset, and then the abbreviation.
    let zone = zones.iter().find(|zone| zone.starts_with(['+', '-'])).or(zones.first());
    let zone = zone.ok_or("the time has no zone: append UTC, or an offset such as +01:00")?;
    resolve(time, zone, local)
        .ok_or_else(|| format!("{zone} is unknown or ambiguous: write an offset such as +01:00"))
}

fn is_zone(word: &str) -> bool {
    let is_abbreviation = word.bytes().all(|byte| byte.is_ascii_uppercase()) && !is_meridiem(word);
    is_abbreviation || word.starts_with(['+', '-'])
}

fn is_meridiem(word: &str) -> bool {
    word.eq_ignore_ascii_case("AM") || word.eq_ignore_ascii_case("PM")
}

fn civil(words: &[&str]) -> Option<DateTime> {
    let (time, date): (Vec<&str>, Vec<&str>) =
        words.iter().copied().partition(|word| word.contains(':') || is_meridiem(word));
    let time = time.join(" ");
    let date = date.join(" ");
    let (date, time) = match time.split_once('T') {
        Some(parts) if date.is_empty() => parts,
        _ => (date.as_str(), time.as_str()),
    };
    let date = DATE_FORMATS.iter().find_map(|format| Date::strptime(format, date).ok())?;
    let time = TIME_FORMATS.iter().find_map(|format| Time::strptime(format, time).ok())?;
    // With a short year, the order of the numbers is unknown.
    (date.year() >= 1000).then(|| date.to_datetime(time))
}

fn resolve(time: DateTime, zone: &str, local: &TimeZone) -> Option<Timestamp> {
    if zone.starts_with(['+', '-']) {
        return DateTimeParser::new().parse_time_zone(zone).ok()?.to_timestamp(time).ok();
    }
    let candidates = local.to_ambiguous_timestamp(time);
    let mut candidates = [candidates.earlier(), candidates.later()].into_iter().flatten();
    let in_local = candidates
        .find(|at| local.to_datetime(*at) == time && local.to_offset_info(*at).abbreviation() == zone);
    in_local.or_else(|| Offset::from_hours(offset_hours(zone)?).ok()?.to_timestamp(time).ok())
}

/// Leaves out abbreviations with several common meanings, such as CST and IST.
fn offset_hours(abbreviation: &str) -> Option<i8> {
    Some(match abbreviation {
        "PST" => -8,
        "PDT" | "MST" => -7,
        "MDT" => -6,
        "CDT" | "EST" => -5,
        "EDT" => -4,
        "Z" | "UT" | "UTC" | "GMT" | "WET" => 0,
        "BST" | "CET" | "WEST" => 1,
        "CEST" | "EET" | "SAST" => 2,
        "EEST" | "MSK" => 3,
        "AWST" | "HKT" => 8,
        "JST" | "KST" => 9,
        "AEST" => 10,
        "AEDT" => 11,
        "NZST" => 12,
        "NZDT" => 13,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_of_common_programs_is_read() {
        for text in [
            "2026-12-07T14:30:00,000000000+01:00",
            "Mon Dec  7 13:30:00 UTC 2026\n",
            "Mon Dec  7 02:30:00 PM CET 2026",
            "Mon 07 Dec 2026 05:30:00 AM PST",
            "Mon  7 Dec 10:30:00 -03 2026",
            "Mon, 07 Dec 2026 19:00:00 +0530",
            "Mon Dec 7 14:30:00 2026 +0100",
            "2026-12-07 21:30:00.000 +0800 CST m=+0.000012",
            "2026-12-07 17:30:00 +0400 +04",
            "2026/12/07 13:30:00 UTC",
            "2026-12-07 14:30:00.000000+01",
            "2026-12-07T13:30 UTC",
            "Mon Dec 07 08:30:00.00 2026 EST",
            "@1796650200",
        ] {
            assert_eq!(parse(text, &TimeZone::UTC), Ok("2026-12-07T13:30:00Z".parse().unwrap()), "{text}");
        }
    }

    #[test]
    fn the_local_zone_explains_its_abbreviations_even_in_a_repeated_hour() {
        let chicago = TimeZone::posix("CST6CDT,M3.2.0,M11.1.0").unwrap();
        let utc = |zone| parse(&format!("2026-11-01 01:30:00.25 {zone}"), &chicago).unwrap().to_string();
        assert_eq!(["CDT", "CST"].map(utc), ["2026-11-01T06:30:00.25Z", "2026-11-01T07:30:00.25Z"]);
    }

    #[test]
    fn an_ambiguous_time_is_refused() {
        for (text, expected) in [
            ("2026-12-07 13:30:00", "has no zone"),
            ("Mon Dec  7 13:30:00 IST 2026", "IST is unknown or ambiguous"),
            ("Tue Dec  7 13:30:00 UTC 2026", EXPECTED),
            ("12/07/2026 13:30:00 UTC", EXPECTED),
            ("12/07/26 13:30:00 UTC", EXPECTED),
        ] {
            assert!(parse(text, &TimeZone::UTC).unwrap_err().contains(expected), "{text}");
        }
    }
}
