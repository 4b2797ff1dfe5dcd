//! Crontabs with the meaning of Celery's (`celery/schedules.py`): the day of the month and the weekday must both match.

mod field;

use std::fmt;

use jiff::civil::{Date, DateTime};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};

use self::field::{FIELDS, Values};
use crate::error::ScheduleError;
use crate::time::Time;

/// An upper bound for how far a time zone moves its clocks at once.
const DAY: SignedDuration = SignedDuration::from_hours(24);
/// How far the search for a run looks ahead. February 29 may take 40 years to fall on the same weekday again.
const MAX_YEARS: i16 = 41;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Zone(TimeZone);

impl Zone {
    pub const UTC: Zone = Zone(TimeZone::UTC);

    /// The zone with an IANA name such as `Europe/Berlin`, or that of the system for `local`.
    ///
    /// # Errors
    /// When there is no such zone.
    pub fn named(name: &str) -> Result<Self, ScheduleError> {
        let found = if name == "local" { TimeZone::try_system() } else { TimeZone::get(name) };
        // A database that the system has hides the bundled one, even if it lacks most zones.
        let found = found.or_else(|_| jiff::tz::TimeZoneDatabase::bundled().get(name));
        found.map(Zone).map_err(|_| {
            ScheduleError::new(
                "timezone",
                format!("unknown time zone {name:?}; use a name such as \"Europe/Berlin\""),
            )
        })
    }
}

/// The times that match five fields, in a time zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cron {
    /// In the order of [`FIELDS`].
    fields: [Values; 5],
    zone: Zone,
}

impl Cron {
    /// Reads `minute hour day_of_month month_of_year day_of_week`.
    ///
    /// # Errors
    /// When a field is invalid, or no day matches.
    pub fn parse(expression: &str, zone: Zone) -> Result<Self, ScheduleError> {
        let texts: Vec<_> = expression.split_whitespace().collect();
        if texts.len() != FIELDS.len() {
            let names = FIELDS.map(|field| field.name).join(" ");
            return Err(ScheduleError::new(
                "cron",
                format!("expected five fields ({names}), not {expression:?}"),
            ));
        }
        let mut fields = [Values::default(); 5];
        for ((values, field), text) in fields.iter_mut().zip(FIELDS).zip(texts) {
            *values = field.parse(text).map_err(|reason| ScheduleError::new(field.name, reason))?;
        }
        let [_, _, days, months, _] = fields;
        // 2000 is a leap year.
        if !months.iter().any(|month| days.iter().any(|day| Date::new(2000, month, day).is_ok())) {
            return Err(ScheduleError::new("day_of_month", "none of these days occurs in these months"));
        }
        Ok(Cron { fields, zone })
    }

    /// The first run after a time.
    ///
    /// Daylight saving time skips and repeats local times. A skipped time runs later by the length of the gap. A
    /// repeated time runs at its first occurrence, and at its second one only if the crontab matches every hour.
    pub fn next_after(&self, after: Time) -> Option<Time> {
        let (zone, after) = (&self.zone.0, Timestamp::from_microsecond(after).ok()?);
        let around = [after.checked_sub(DAY).ok()?, after, after.checked_add(DAY).ok()?];
        // The search starts at the earliest time that the clocks may show for `after`.
        let mut local = around.map(|time| zone.to_offset(time)).into_iter().min()?.to_datetime(after);
        // The earliest run found so far, as an instant and as a local time.
        let mut earliest: Option<(Timestamp, DateTime)> = None;
        // Near a change of the clocks, a later local time may be an earlier instant. So the search goes on until a match
        // is unambiguous, or a day after the best one.
        while let Some(next) = self.next_local(local) {
            local = next;
            if earliest.is_some_and(|(_, found)| local.duration_since(found) > DAY) {
                break;
            }
            let ambiguity = zone.to_ambiguous_timestamp(local).offset();
            let offsets = match ambiguity {
                AmbiguousOffset::Unambiguous { offset } => [offset; 2],
                AmbiguousOffset::Fold { before, after } if self.is_hourly() => [before, after],
                AmbiguousOffset::Fold { before, .. } | AmbiguousOffset::Gap { before, .. } => [before; 2],
            };
            let instants = offsets.into_iter().filter_map(|offset: Offset| offset.to_timestamp(local).ok());
            let Some(instant) = instants.filter(|instant| *instant > after).min() else { continue };
            earliest = earliest.into_iter().chain([(instant, local)]).min();
            if matches!(ambiguity, AmbiguousOffset::Unambiguous { .. }) {
                break;
            }
        }
        earliest.map(|(instant, _)| instant.as_microsecond())
    }

    fn is_hourly(&self) -> bool {
        self.fields[1] == FIELDS[1].all()
    }

    /// The first matching minute on the clock that is later than this one.
    fn next_local(&self, after: DateTime) -> Option<DateTime> {
        let [minutes, hours, days, months, weekdays] = self.fields;
        // `from` is the first hour and minute that count on `date`.
        let (mut date, mut from) = (after.date(), (after.hour(), after.minute() + 1));
        while date.year() <= after.year() + MAX_YEARS {
            if !months.has(date.month()) {
                date = date.last_of_month();
            } else if days.has(date.day()) && weekdays.has(date.weekday().to_sunday_zero_offset()) {
                let this_hour = minutes.first_from(from.1).filter(|_| hours.has(from.0));
                let later = || hours.first_from(from.0 + 1).zip(minutes.first_from(0));
                if let Some((hour, minute)) = this_hour.map(|minute| (from.0, minute)).or_else(later) {
                    return Some(date.at(hour, minute, 0, 0));
                }
            }
            (date, from) = (date.tomorrow().ok()?, (0, 0));
        }
        None
    }
}

/// The same text for all expressions with the same meaning.
impl fmt::Display for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (field, values) in FIELDS.iter().zip(self.fields) {
            write!(f, "{} ", field.text(values))?;
        }
        f.write_str(self.zone.0.iana_name().unwrap_or("local"))
    }
}
