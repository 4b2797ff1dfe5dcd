//! Crontabs: their syntax, daylight saving time, and the comparison with Celery's.

use celeriac_beat::time::{SECOND, Time, iso};
use celeriac_beat::{Cron, Schedule, Zone};
use celeriac_testkit::Python;

fn cron(expression: &str, zone: &str) -> Cron {
    Cron::parse(expression, Zone::named(zone).expect("a zone")).expect("an expression")
}

/// The next runs in UTC, without the year and the seconds.
fn runs(expression: &str, zone: &str, after: &str, count: usize) -> Vec<String> {
    let cron = cron(expression, zone);
    let after = after.parse::<jiff::Timestamp>().expect("a time").as_microsecond();
    let runs = std::iter::successors(cron.next_after(after), |last| cron.next_after(*last));
    runs.take(count).map(|run| iso(run)[5..16].to_owned()).collect()
}

/// Celery's report 10107.
#[test]
fn an_hourly_entry_runs_every_hour() {
    let autumn = runs("0 * * * *", "US/Pacific", "2026-11-01T07:30Z", 3);
    assert_eq!(autumn, ["11-01T08:00", "11-01T09:00", "11-01T10:00"]);
    let spring = runs("30 * * * *", "Europe/Berlin", "2026-03-29T00:00Z", 3);
    assert_eq!(spring, ["03-29T00:30", "03-29T01:30", "03-29T02:30"]);
}

/// django-celery-beat's report 134.
#[test]
fn a_daily_entry_keeps_its_local_time() {
    assert_eq!(
        runs("4 16 * * *", "America/New_York", "2025-03-08T12:00Z", 2),
        ["03-08T21:04", "03-09T20:04"]
    );
}

#[test]
fn a_fixed_time_that_is_skipped_or_repeated_runs_once() {
    let berlin = |after| runs("30 2 * * *", "Europe/Berlin", after, 2);
    assert_eq!(berlin("2026-03-28T12:00Z"), ["03-29T01:30", "03-30T00:30"]);
    assert_eq!(berlin("2026-03-29T01:10Z"), ["03-29T01:30", "03-30T00:30"]);
    assert_eq!(berlin("2026-10-24T12:00Z"), ["10-25T00:30", "10-26T01:30"]);
    // The clocks skip half an hour, so 02:15 comes after 02:35.
    let half = runs("15,35 2 * * *", "Australia/Lord_Howe", "2026-10-03T00:00Z", 2);
    assert_eq!(half, ["10-03T15:35", "10-03T15:45"]);
    // Always in the gap.
    assert_eq!(
        runs("30 2 25-31 3 sun", "Europe/Berlin", "2026-01-01T00:00Z", 2),
        ["03-29T01:30", "03-28T01:30"]
    );
}

#[test]
fn expressions_with_one_meaning_have_one_text() {
    for (expression, text) in [
        ("0,15,30,45  9-17/4 * JAN-mar,december fri-mon", "*/15 9,13,17 * 1-3,12 0-1,5-6 UTC"),
        ("0-59 0 1 1 5-7", "* 0 1 1 0,5-6 UTC"),
    ] {
        assert_eq!(cron(expression, "UTC").to_string(), text);
    }
    assert_eq!(Schedule::parse_every("1d 90m").unwrap().to_string(), "every 25h 30m");
}

#[test]
fn errors_name_the_field() {
    for (expression, error) in [
        ("60 * * * *", "minute: expected 0 to 59, not \"60\""),
        ("* 1, * * *", "hour: expected 0 to 23, not \"\""),
        ("* * 30 feb *", "day_of_month: none of these days occurs in these months"),
        ("* * * */0 *", "month_of_year: a step must be a number above 0, not \"*/0\""),
        ("* * * * mo", "day_of_week: expected 0 to 6 or a name such as sun, not \"mo\""),
        ("5/2 * * * *", "minute: a step needs * or a range before it, not \"5/2\""),
        (
            "@daily",
            "cron: expected five fields (minute hour day_of_month month_of_year day_of_week), not \"@daily\"",
        ),
    ] {
        assert_eq!(Cron::parse(expression, Zone::UTC).unwrap_err().to_string(), error);
    }
    assert_eq!(
        Zone::named("Mars/Olympus").unwrap_err().to_string(),
        "timezone: unknown time zone \"Mars/Olympus\"; use a name such as \"Europe/Berlin\""
    );
    for text in ["", "5", "0s", "-1h", "1 month", "soon"] {
        assert!(Schedule::parse_every(text).unwrap_err().to_string().starts_with("every: "), "{text}");
    }
}

#[test]
fn no_text_and_no_time_panics() {
    let parts =
        ["*", ",", "-", "/", "0", "7", "59", "127", "999999999999999999999", "sun", "dec", "ü", "+1", "2"];
    let mut seed = 1_u64;
    let mut random = |below: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) as usize % below
    };
    let mut valid = 0;
    for _ in 0..50_000 {
        let mut fields = ["*"; 5].map(str::to_owned);
        fields[random(5)] = (0..=random(5)).map(|_| parts[random(parts.len())]).collect();
        let Ok(cron) = Cron::parse(&fields.join(" "), Zone::UTC) else { continue };
        valid += 1;
        assert_eq!(Cron::parse(cron.to_string().trim_end_matches("UTC"), Zone::UTC).as_ref(), Ok(&cron));
        for time in [Time::MIN, -1, 253_402_000_000 * SECOND, Time::MAX] {
            assert!(cron.next_after(time).is_none_or(|next| next > time));
        }
    }
    assert!(valid > 1000, "{valid}");
}

/// `CELERIAC_TEST_CRONTABS` sets the number of cases.
#[test]
fn the_next_run_is_that_of_celery() {
    let count = std::env::var("CELERIAC_TEST_CRONTABS").unwrap_or_else(|_| "5000".to_owned());
    let cases = Python::find().run(include_str!("crontabs.py"), &[&count], &[]);
    let mut errors = std::collections::BTreeMap::<&str, usize>::new();
    for case in cases.lines() {
        let [expression, zone, after, expected, error] = case.split('|').collect::<Vec<_>>()[..] else {
            panic!("{case}")
        };
        let next = cron(expression, zone).next_after(after.parse::<Time>().unwrap() * SECOND);
        assert_eq!(next, Some(expected.parse::<Time>().unwrap() * SECOND), "{case}");
        *errors.entry(error).or_default() += 1;
    }
    println!("{errors:#?}");
    assert_eq!(errors.values().sum::<usize>().to_string(), count);
    assert!(errors["none"] * 10 > errors.values().sum::<usize>() * 9, "{errors:?}");
}
