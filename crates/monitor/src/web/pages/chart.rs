//! Bar charts. `templates/chart.html` draws them as SVG, in a box of one unit a bar and 100 units of height.

use askama::Template;

use crate::history::timing::Window;
use crate::text::iso;

/// The time that charts show.
#[derive(Debug, Clone, Copy)]
pub(super) struct Range {
    pub name: &'static str,
    pub window: Window,
    /// The minutes of one bar, and the number of bars.
    pub minutes: i64,
    pub bars: usize,
    /// The labels of its start and its middle.
    pub ticks: [&'static str; 2],
}

pub(super) const RANGES: [Range; 3] = [
    Range { name: "hour", window: Window::Hour, minutes: 1, bars: 60, ticks: ["1 h ago", "30 min ago"] },
    Range { name: "day", window: Window::Day, minutes: 15, bars: 96, ticks: ["24 h ago", "12 h ago"] },
    Range {
        name: "week",
        window: Window::Week,
        minutes: 120,
        bars: 84,
        ticks: ["7 days ago", "3.5 days ago"],
    },
];

impl Range {
    pub(super) fn named(name: Option<&str>) -> Range {
        RANGES.into_iter().find(|range| Some(range.name) == name).unwrap_or(RANGES[0])
    }

    /// The minute since 1970 at which the first bar starts. The last bar contains `now`.
    pub(super) fn first_minute(&self, now: f64) -> i64 {
        (now as i64 / 60 / self.minutes + 1 - self.bars as i64) * self.minutes
    }

    /// The place of a time, in bars from the left.
    pub(super) fn place(&self, time: f64, now: f64) -> f64 {
        (time / 60.0 - self.first_minute(now) as f64) / self.minutes as f64
    }
}

#[derive(Template)]
#[template(path = "chart.html")]
pub(super) struct Chart {
    title: &'static str,
    range: Range,
    /// The CSS class and the name of each series.
    series: Vec<(&'static str, &'static str)>,
    /// The labels of the top and the middle.
    scale: [String; 2],
    bars: Vec<Bar>,
    /// The left edge and the width, in bars, of each time in which the monitor may have missed events.
    gaps: Vec<(f64, f64)>,
}

/// Its template has escaped all text.
impl askama::filters::HtmlSafe for Chart {}

struct Bar {
    place: usize,
    tooltip: String,
    /// The class, the upper edge and the height of each part.
    parts: Vec<(&'static str, f64, f64)>,
}

/// What all charts of a page share.
pub(super) struct Axis {
    pub range: Range,
    pub now: f64,
    /// The start and the end of those gaps, in seconds since 1970.
    pub gaps: Vec<(f64, f64)>,
}

impl Axis {
    /// Makes a chart with a stacked bar for each period, which has one value for each series. `show` formats a value.
    pub(super) fn chart<const N: usize>(
        &self,
        title: &'static str,
        series: [(&'static str, &'static str); N],
        values: impl Iterator<Item = [f64; N]>,
        show: fn(f64) -> String,
    ) -> Chart {
        let (range, now, values) = (self.range, self.now, values.collect::<Vec<_>>());
        let top = round_up(values.iter().map(|bar| bar.iter().sum()).fold(0.0, f64::max), show);
        let bar = |(place, values): (usize, &[f64; N])| {
            let start = iso(((range.first_minute(now) + place as i64 * range.minutes) * 60) as f64);
            let named: Vec<_> = series
                .iter()
                .zip(values)
                .map(|((_, name), value)| format!("{name} {}", show(*value)))
                .collect();
            let (date, time) = (&start[..10], &start[11..16]);
            // In SVG, 100 is the bottom.
            let mut edge = 100.0;
            let parts =
                series.iter().zip(values).filter(|(_, value)| **value > 0.0).map(|((class, _), value)| {
                    // A single failure stays visible beside thousands.
                    let height = (value / top * 100.0).max(1.0);
                    edge -= height;
                    (*class, edge, height)
                });
            Bar { place, tooltip: format!("{date} {time} UTC: {}", named.join(", ")), parts: parts.collect() }
        };
        let gap = |(start, end): &(f64, f64)| {
            let left = range.place(*start, now).max(0.0);
            // The least width keeps a short gap visible.
            (left, (range.place(*end, now) - left).max(0.15))
        };
        Chart {
            title,
            range,
            series: series.to_vec(),
            scale: [show(top), show(top / 2.0)],
            bars: values.iter().enumerate().map(bar).filter(|bar| !bar.parts.is_empty()).collect(),
            gaps: self.gaps.iter().map(gap).collect(),
        }
    }
}

/// The top of the scale: the smallest round number from `largest` on for which top, middle and 0 get different labels.
fn round_up(largest: f64, show: fn(f64) -> String) -> f64 {
    let round = (-3..15).flat_map(|power| [1.0, 2.0, 4.0, 6.0, 8.0].map(|digit| digit * 10f64.powi(power)));
    let is_readable = |top: &f64| show(*top) != show(top / 2.0) && show(top / 2.0) != show(0.0);
    round.filter(is_readable).find(|top| *top >= largest).unwrap_or(largest)
}

/// The points of a small line, in a box of 100 by 20.
pub(super) fn sparkline(values: &[u64]) -> String {
    let (top, last) = (values.iter().max().map_or(1, |top| *top.max(&1)) as f64, values.len().max(2) - 1);
    let point = |(index, value): (usize, &u64)| {
        format!("{:.1},{:.1} ", index as f64 * 100.0 / last as f64, 19.0 - *value as f64 / top * 18.0)
    };
    values.iter().enumerate().map(point).collect()
}
