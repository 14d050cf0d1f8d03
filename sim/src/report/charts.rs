//! Charts over virtual time: faults, convergence, false alarms, traffic.
//!
//! All charts have the same width and margins, so equal times are aligned.

use gossipd::record::Status;

use super::figures::{self, Alarms};
use super::svg::{self, Anchor, Scale, Svg};
use super::{Pair, units};
use crate::results::outcome::{FaultLane, Outcome};
use crate::results::percentile::percentile;

pub(super) const WIDTH: f64 = 1_040.0;
pub(super) const LEFT: f64 = 76.0;
const RIGHT: f64 = WIDTH - 18.0;
/// Room for tick labels and the axis title.
pub(super) const FOOT: f64 = 38.0;
/// The maximum width of a character in a label.
const LETTER: f64 = 7.2;
/// The height of a lane: a label above a bar.
pub(super) const LANE: f64 = 34.0;
/// Lanes drawn. The rest is only counted.
const LANES_MAX: usize = 24;
/// Bars drawn in one lane.
const BARS_MAX: usize = 400;
/// Bins of the bar charts.
const BINS: u64 = 150;
const SECOND_US: u64 = 1_000_000;

/// The common time axis of all charts of an outcome.
pub(super) struct Timeline {
    span_us: u64,
    scale: Scale,
    step_us: u64,
    faults: Vec<(u64, u64)>,
}

impl Timeline {
    pub(super) fn new(pair: &Pair<'_>) -> Self {
        let span_us = pair.each().map(|(_, _, outcome)| outcome.span_us).max().unwrap_or(1).max(1);
        let milliseconds = [1, 2, 5, 10, 20, 50, 100, 200, 500].map(|ms| ms * 1_000);
        let seconds =
            [1, 2, 5, 10, 20, 30, 60, 120, 300, 600, 1_200, 1_800, 3_600, 7_200, 14_400].map(|s| s * SECOND_US);
        let mut steps = milliseconds.into_iter().chain(seconds);
        // In a file of a user, a permanent fault would shade the rest of all charts.
        let is_shown = |fault: &&FaultLane| fault.target.is_empty() || fault.to_us.is_some();
        let shown: Vec<_> = pair.ours.faults.iter().filter(is_shown).cloned().collect();
        let step_us = steps.find(|step| span_us / step <= 12).unwrap_or(span_us);
        Self {
            span_us,
            scale: Scale::linear(0.0, span_us as f64, LEFT, RIGHT),
            step_us,
            faults: shaded(&shown, span_us),
        }
    }

    pub(super) fn x(&self, us: u64) -> f64 {
        self.scale.at(us as f64)
    }

    /// The label of a lane: above its first bar, and inside the chart.
    pub(super) fn lane_label(&self, svg: &mut Svg, from_us: u64, top: f64, label: &str) {
        let x = self.x(from_us);
        let is_outside = x + LETTER * label.chars().count() as f64 > RIGHT;
        let (x, anchor) = if is_outside { (RIGHT, Anchor::End) } else { (x, Anchor::Start) };
        svg.text((x, top + 11.0), anchor, "lane-label", label);
    }

    /// A bar of a lane, with its class and tip.
    pub(super) fn lane_bar(
        &self,
        svg: &mut Svg,
        (from_us, to_us): (u64, Option<u64>),
        top: f64,
        (class, tip): (&str, &str),
    ) {
        let (from, to) = (self.x(from_us), self.x(to_us.unwrap_or(self.span_us)));
        svg.rect((from, top + 16.0), ((to - from).max(3.0), 11.0), class, tip);
    }

    /// Draws the axis below a chart that ends at `bottom`, and shades the times of faults.
    pub(super) fn frame(&self, svg: &mut Svg, top: f64, bottom: f64) {
        for (from_us, to_us) in &self.faults {
            let (from, to) = (self.x(*from_us), self.x(*to_us));
            svg.rect((from, top), ((to - from).max(1.0), bottom - top), "shade", "");
        }
        svg.line((LEFT, bottom), (RIGHT, bottom), "axis");
        let (unit, unit_us) = if self.step_us >= SECOND_US { ("s", SECOND_US) } else { ("ms", 1_000) };
        for at_us in (0..=self.span_us / self.step_us).map(|n| n * self.step_us) {
            let x = self.x(at_us);
            svg.line((x, bottom), (x, bottom + 4.0), "axis");
            svg.text((x, bottom + 17.0), Anchor::Middle, "tick", &units::thousands(at_us / unit_us));
        }
        let title = format!("virtual time, {unit}");
        svg.text((RIGHT, bottom + 33.0), Anchor::End, "axis-title", &title);
    }
}

/// The times of faults, with overlaps merged. A fault that lasts for the whole run is not shaded.
fn shaded(faults: &[FaultLane], span_us: u64) -> Vec<(u64, u64)> {
    let interval = |lane: &FaultLane| (lane.from_us, lane.to_us.unwrap_or(span_us).min(span_us));
    let mut intervals: Vec<_> = faults.iter().map(interval).filter(|(from, to)| to - from.min(to) < span_us).collect();
    intervals.sort_unstable();
    let mut joined: Vec<(u64, u64)> = Vec::new();
    for (from, to) in intervals {
        match joined.last_mut() {
            Some((_, end)) if from <= *end => *end = (*end).max(to),
            _ => joined.push((from, to)),
        }
    }
    joined
}

/// Horizontal lines and labels of a vertical axis with a title.
fn levels(svg: &mut Svg, scale: &Scale, levels: &[(f64, String)], title: &str, middle: f64) {
    for (value, label) in levels {
        let y = scale.at(*value);
        svg.line((LEFT, y), (RIGHT, y), "level");
        svg.text((LEFT - 8.0, y + 4.0), Anchor::End, "tick", label);
    }
    svg.text_upwards((14.0, middle), "axis-title", title);
}

// ---- fault lanes ---------------------------------------------------------------------------------------------------

/// One lane for each kind of fault and set of hosts, with a bar for each fault.
pub(super) fn lanes(timeline: &Timeline, faults: &[FaultLane]) -> String {
    let mut lanes: Vec<Vec<&FaultLane>> = Vec::new();
    for fault in faults {
        let same = |lane: &&mut Vec<&FaultLane>| {
            lane.first().is_some_and(|first| first.kind == fault.kind && first.hosts == fault.hosts)
        };
        match lanes.iter_mut().find(same) {
            Some(lane) => lane.push(fault),
            None => lanes.push(vec![fault]),
        }
    }
    let more = lanes.len().saturating_sub(LANES_MAX);
    lanes.truncate(LANES_MAX);
    let bottom = 6.0 + LANE * lanes.len() as f64;
    let mut svg = Svg::new(WIDTH, bottom + FOOT, "Faults over virtual time");
    timeline.frame(&mut svg, 0.0, bottom);
    for (n, lane) in lanes.iter().enumerate() {
        let top = 6.0 + LANE * n as f64;
        draw_lane(timeline, &mut svg, lane, top);
    }
    if more > 0 {
        svg.text((LEFT, bottom + 33.0), Anchor::Start, "axis-title", &format!("and {more} more lanes"));
    }
    svg.finish()
}

fn draw_lane(timeline: &Timeline, svg: &mut Svg, lane: &[&FaultLane], top: f64) {
    let Some(first) = lane.first() else { return };
    let hits: u64 = lane.iter().map(|fault| fault.hits).sum();
    let times = if lane.len() > 1 { format!(", {} times", units::thousands(lane.len() as u64)) } else { String::new() };
    let open = if lane.iter().any(|fault| fault.to_us.is_none()) { " · to the end" } else { "" };
    let size = match first.to_us {
        _ if first.target.is_empty() => format!(" · {}", units::hits(hits)),
        _ if hits == 0 => " · no effect".to_owned(),
        Some(to_us) if to_us > first.from_us => format!(" · {}", units::round_span(to_us - first.from_us)),
        _ => String::new(),
    };
    let label = format!("{}{times}{size}{open}", units::fault(first));
    timeline.lane_label(svg, first.from_us, top, &label);
    for fault in lane.iter().take(BARS_MAX) {
        let FaultLane { kind: _, hosts: _, target: _, from_us, to_us, hits, refused: _ } = fault;
        let end = to_us.map_or_else(|| "the end".to_owned(), units::round_span);
        let tip = format!("{}: {} to {end}, {}", units::fault(fault), units::round_span(*from_us), units::hits(*hits));
        timeline.lane_bar(svg, (*from_us, *to_us), top, ("fault", &tip));
    }
}

// ---- convergence ---------------------------------------------------------------------------------------------------

/// The share of correct pairs over time.
pub(super) fn convergence(timeline: &Timeline, pair: &Pair<'_>) -> String {
    let (top, bottom) = (10.0, 210.0);
    let floor = pair.each().map(|(_, _, outcome)| floor(outcome)).min().unwrap_or(0);
    let mut svg = Svg::new(WIDTH, bottom + FOOT, "Share of correct pairs over virtual time");
    timeline.frame(&mut svg, top, bottom);
    let scale = Scale::linear(f64::from(floor), 1_000_000.0, bottom, top);
    let step = (1_000_000 - floor) / 5;
    let marks: Vec<_> = (0..=5).map(|n| floor + n * step).map(|ppm| (f64::from(ppm), tick_percent(ppm))).collect();
    levels(&mut svg, &scale, &marks, "correct pairs, %", f64::midpoint(top, bottom));
    if floor > 0 {
        let note = format!("the axis begins at {} %", tick_percent(floor));
        svg.text((LEFT, bottom + 33.0), Anchor::Start, "axis-title", &note);
    }
    // The first series is drawn last, on top.
    for (n, _, outcome) in pair.each().rev() {
        let point = |(at_us, ppm): &(u64, u32)| (timeline.x(*at_us), scale.at(f64::from(*ppm)));
        let points: Vec<_> = outcome.convergence.iter().map(point).collect();
        svg.path(&svg::thin(&points), &format!("line s{n}"));
    }
    svg.finish()
}

/// `968000` → `96.8`.
fn tick_percent(ppm: u32) -> String {
    let (whole, rest) = (ppm / 10_000, ppm % 10_000);
    match rest {
        0 => whole.to_string(),
        rest => format!("{whole}.{rest:04}").trim_end_matches('0').to_owned(),
    }
}

/// The lowest value of the axis, so that everything after the formation is visible, in parts per million.
fn floor(outcome: &Outcome) -> u32 {
    let after_join = outcome.convergence.iter().skip_while(|(_, ppm)| *ppm < 999_000).map(|(_, ppm)| *ppm);
    let low = after_join.min().unwrap_or(0);
    [990_000, 950_000, 900_000, 500_000].into_iter().find(|floor| *floor <= low).unwrap_or(0)
}

// ---- false alarms --------------------------------------------------------------------------------------------------

/// Suspicions of healthy nodes over time: a row for each protocol, with the same scale.
pub(super) fn alarms(timeline: &Timeline, pair: &Pair<'_>) -> String {
    const ROW: f64 = 64.0;
    const GAP: f64 = 30.0;
    let rows: Vec<_> = pair.each().map(|(_, name, outcome)| (name, binned(timeline, outcome), outcome)).collect();
    let most = rows.iter().flat_map(|(_, bins, _)| bins).map(|(suspect, down)| suspect + down).max().unwrap_or(0);
    let bottom = (ROW + GAP) * rows.len() as f64;
    let mut svg = Svg::new(WIDTH, bottom + FOOT, "False alarms over virtual time");
    timeline.frame(&mut svg, 0.0, bottom);
    for (n, (name, bins, outcome)) in rows.iter().enumerate() {
        let top = (ROW + GAP) * n as f64 + GAP;
        let base = top + ROW;
        let scale = Scale::linear(0.0, most.max(1) as f64, base, top);
        svg.line((LEFT, base), (RIGHT, base), "axis");
        svg.line((LEFT, top), (RIGHT, top), "level");
        svg.text((LEFT - 8.0, base + 1.0), Anchor::End, "tick", "0");
        svg.text((LEFT - 8.0, top + 4.0), Anchor::End, "tick", &units::thousands(most.max(1)));
        let title = format!("{name}: {}", alarm_words(&figures::alarms(outcome)));
        svg.text((LEFT, top - 10.0), Anchor::Start, &format!("row-label t{n}"), &title);
        let width = (RIGHT - LEFT) / BINS as f64;
        for (bin, (suspect, down)) in bins.iter().enumerate().filter(|(_, (suspect, down))| suspect + down > 0) {
            let x = LEFT + width * bin as f64;
            let (upper, lower) = (scale.at((suspect + down) as f64).min(base - 2.0), scale.at(*down as f64));
            let at_us = timeline.span_us * bin as u64 / BINS;
            let tip = format!("{name} from {}: {suspect} suspected, {down} listed as down", units::round_span(at_us));
            if *suspect > 0 {
                svg.rect((x + 0.5, upper), (width - 1.0, lower - upper), "alarm-suspect", &tip);
            }
            if *down > 0 {
                let lower = lower.min(base - 2.0);
                svg.rect((x + 0.5, lower), (width - 1.0, base - lower), "alarm-down", &tip);
            }
        }
    }
    svg.text_upwards((14.0, bottom / 2.0), "axis-title", "alarms per bar");
    svg.finish()
}

fn alarm_words(alarms: &Alarms) -> String {
    let Alarms { suspect, down, by_faulty } = alarms;
    if suspect + down == 0 {
        return "none".to_owned();
    }
    let (suspect, down) = (units::thousands(*suspect), units::thousands(*down));
    let faulty = match by_faulty {
        0 => String::new(),
        faulty => format!(", {} of them by nodes with a fault", units::thousands(*faulty)),
    };
    format!("{suspect} suspected, {down} listed as down{faulty}")
}

fn binned(timeline: &Timeline, outcome: &Outcome) -> Vec<(u64, u64)> {
    let mut bins = vec![(0, 0); usize::try_from(BINS).unwrap_or(0)];
    for change in &outcome.changes {
        let Some(status) = figures::alarm(change) else { continue };
        let at = u128::from(change.at_us) * u128::from(BINS) / u128::from(timeline.span_us);
        let at = usize::try_from(at).unwrap_or(usize::MAX).min(bins.len().saturating_sub(1));
        if let Some((suspect, down)) = bins.get_mut(at) {
            let count = if status == Status::Suspect { suspect } else { down };
            *count += 1;
        }
    }
    bins
}

// ---- traffic -------------------------------------------------------------------------------------------------------

/// Wire bytes per node and second. The axis is logarithmic if the maximum is far above the median.
pub(super) fn traffic(timeline: &Timeline, pair: &Pair<'_>) -> String {
    const FAR: u64 = 30;
    let (top, bottom) = (10.0, 210.0);
    let mut rates: Vec<_> =
        pair.each().flat_map(|(_, _, outcome)| &outcome.seconds).map(figures::node_rate).filter(|b| *b > 0).collect();
    rates.sort_unstable();
    let (least, most) = (rates.first().copied().unwrap_or(1), rates.last().copied().unwrap_or(1));
    let is_log = most > FAR * percentile(&rates, 500).unwrap_or(1);
    let (marks, scale) = if is_log {
        let marks = svg::log_ticks(least, most, 6);
        let (low, high) = (marks.first().copied().unwrap_or(1), marks.last().copied().unwrap_or(10));
        (marks, Scale::log(low as f64, high as f64, bottom, top))
    } else {
        let marks = svg::ticks(most, 5);
        let high = marks.last().copied().unwrap_or(1);
        (marks, Scale::linear(0.0, high as f64, bottom, top))
    };
    let mut svg = Svg::new(WIDTH, bottom + FOOT, "Bytes per node and second over virtual time");
    timeline.frame(&mut svg, top, bottom);
    let marks: Vec<_> = marks.into_iter().map(|mark| (mark as f64, units::thousands(mark))).collect();
    levels(&mut svg, &scale, &marks, "B per node and s", f64::midpoint(top, bottom));
    if is_log {
        svg.text((LEFT, bottom + 33.0), Anchor::Start, "axis-title", "logarithmic");
    }
    for (n, _, outcome) in pair.each().rev() {
        let point = |(at_s, second)| {
            let middle_us = at_s * SECOND_US + SECOND_US / 2;
            (timeline.x(middle_us), scale.at(figures::node_rate(second) as f64))
        };
        let points: Vec<_> = (0_u64..).zip(&outcome.seconds).map(point).collect();
        svg.path(&svg::thin(&points), &format!("line s{n}"));
    }
    svg.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::sample;

    #[test]
    fn overlapping_faults_are_merged_and_permanent_ones_not_shaded() {
        let lane = |from_us, to_us| FaultLane {
            kind: String::new(),
            hosts: Vec::new(),
            target: String::new(),
            from_us,
            to_us,
            hits: 0,
            refused: 0,
        };
        let faults = [lane(0, None), lane(10, Some(20)), lane(15, Some(30)), lane(50, Some(60)), lane(90, None)];
        assert_eq!(shaded(&faults, 100), [(10, 30), (50, 60), (90, 100)]);
    }

    #[test]
    fn repeated_faults_share_a_lane() {
        let outcome = sample::grid();
        let pair = Pair { ours: &outcome, before: None };
        let drawn = lanes(&Timeline::new(&pair), &outcome.faults);
        assert_eq!(drawn.matches("lane-label").count(), 9);
        assert_eq!(drawn.matches("class=\"fault\"").count(), 36);
    }

    #[test]
    fn convergence_axis_begins_below_the_lowest_value() {
        let (ours, foca) = sample::deaf();
        assert_eq!((floor(&ours), floor(&foca)), (950_000, 900_000));
        assert_eq!(floor(&sample::split().0), 0);
        assert_eq!(tick_percent(968_000), "96.8");
        assert_eq!(tick_percent(1_000_000), "100");
        assert_eq!(tick_percent(999_200), "99.92");
    }
}
