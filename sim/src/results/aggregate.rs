//! Figures over many runs of one scenario: median, 99th percentile and maximum over all seeds, with the bounds for
//! single runs and for all runs together.

use serde::{Deserialize, Serialize};

use super::outcome::{Expectation, Outcome, Protocol};
use super::percentile::percentile;
use crate::report::grid::grid;
use crate::report::{figures, units};

/// A bound over all runs of a sweep.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SweepBound {
    /// The figure's name.
    pub name: String,
    /// Maximum of the median.
    pub median: Option<u64>,
    /// Maximum of any run.
    pub max: Option<u64>,
}

/// One figure over all runs of a scenario.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Aggregate {
    /// Number, variant and name of the scenario.
    pub scenario: String,
    /// The protocol.
    pub protocol: Protocol,
    /// The figure's name.
    pub name: String,
    /// Its unit.
    pub unit: String,
    /// Number of runs in which it was measured.
    pub n: usize,
    /// Number of runs in which it was not.
    pub unmeasured: usize,
    /// Minimum.
    pub min: Option<u64>,
    /// Median.
    pub median: Option<u64>,
    /// 99th percentile.
    pub p99: Option<u64>,
    /// Maximum.
    pub max: Option<u64>,
    /// Minimum allowed in each run.
    pub each_at_least: Option<u64>,
    /// Maximum allowed in each run.
    pub each_at_most: Option<u64>,
    /// Maximum allowed for the median.
    pub median_at_most: Option<u64>,
    /// Maximum allowed over all runs.
    pub max_at_most: Option<u64>,
    /// All bounds hold.
    pub holds: bool,
}

/// All bounded figures of these runs. `bounds` returns the bounds over all runs of a scenario.
pub fn aggregate<'a>(
    outcomes: impl IntoIterator<Item = &'a Outcome>,
    bounds: impl Fn(&str) -> Vec<SweepBound>,
) -> Vec<Aggregate> {
    let mut all = Vec::new();
    for (scenario, runs) in figures::by_scenario(outcomes) {
        for protocol in [Protocol::Gossipd, Protocol::Foca] {
            let runs: Vec<_> = runs.iter().copied().filter(|run| run.protocol == protocol).collect();
            all.extend(of_scenario(scenario, protocol, &runs, &bounds(scenario)));
        }
    }
    all
}

fn of_scenario(scenario: &str, protocol: Protocol, runs: &[&Outcome], bounds: &[SweepBound]) -> Vec<Aggregate> {
    let Some(first) = runs.first() else { return Vec::new() };
    let alone =
        bounds.iter().filter(|bound| first.expectations.iter().all(|expectation| expectation.name != bound.name));
    let names = first.expectations.iter().map(|expectation| &expectation.name).chain(alone.map(|bound| &bound.name));
    let one = |name: &String| {
        let each = first.expectations.iter().find(|expectation| expectation.name == *name);
        let over_all = bounds.iter().find(|bound| bound.name == *name);
        let actual = |run: &&Outcome| {
            let bounded = run.expectations.iter().find(|expectation| expectation.name == *name);
            bounded.map_or_else(|| run.figures.get(name).copied(), |expectation| expectation.actual)
        };
        let mut values: Vec<_> = runs.iter().filter_map(actual).collect();
        values.sort_unstable();
        let (median, max) = (percentile(&values, 500), values.last().copied());
        let (median_at_most, max_at_most) =
            (over_all.and_then(|bound| bound.median), over_all.and_then(|bound| bound.max));
        let unmeasured = runs.len() - values.len();
        let kept = |value: Option<u64>, most: Option<u64>| most.is_none_or(|most| value.is_some_and(|is| is <= most));
        let each_holds = runs
            .iter()
            .flat_map(|run| &run.expectations)
            .filter(|expectation| expectation.name == *name)
            .all(|e| e.holds);
        Aggregate {
            scenario: scenario.to_owned(),
            protocol,
            name: name.clone(),
            unit: each.map_or_else(|| units::unit_of(name).to_owned(), |each| each.unit.clone()),
            n: values.len(),
            unmeasured,
            min: values.first().copied(),
            median,
            p99: percentile(&values, 990),
            max,
            each_at_least: each.and_then(|each| each.at_least),
            each_at_most: each.and_then(|each| each.at_most),
            median_at_most,
            max_at_most,
            holds: each_holds && unmeasured == 0 && kept(median, median_at_most) && kept(max, max_at_most),
        }
    };
    names.map(one).collect()
}

/// The figures as a table.
pub fn table(aggregates: &[Aggregate]) -> String {
    let head = ["", "scenario", "figure", "each run", "all runs", "n", "median", "p99", "max"];
    let mut rows = vec![head.map(str::to_owned).to_vec()];
    rows.extend(aggregates.iter().map(row));
    if rows.len() > 1 { grid(&rows, &[5, 6, 7, 8], 0) } else { String::new() }
}

fn row(aggregate: &Aggregate) -> Vec<String> {
    let Aggregate { scenario, protocol, name, unit, n, unmeasured, min: _, median, p99, max, .. } = aggregate;
    let Aggregate { each_at_least, each_at_most, median_at_most, max_at_most, holds, .. } = aggregate;
    let each = units::bound(&Expectation {
        name: name.clone(),
        unit: unit.clone(),
        at_least: *each_at_least,
        at_most: *each_at_most,
        actual: None,
        holds: *holds,
    });
    let most = |what: &str, most: &Option<u64>| most.map(|most| format!("{what} ≤ {}", units::value(unit, most)));
    let over_all: Vec<_> = [most("median", median_at_most), most("max", max_at_most)].into_iter().flatten().collect();
    let shown = |value: &Option<u64>| units::maybe(unit, *value);
    let missing = if *unmeasured > 0 { format!("{n} ({unmeasured} unmeasured)") } else { n.to_string() };
    let foca = if *protocol == Protocol::Foca { " (plain foca)" } else { "" };
    vec![
        if *holds { "✓" } else { "✗" }.to_owned(),
        format!("{scenario}{foca}"),
        name.clone(),
        each,
        over_all.join(", "),
        missing,
        shown(median),
        shown(p99),
        shown(max),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::sample;

    #[test]
    fn bounds_over_all_runs_are_checked_separately() {
        let (ours, _) = sample::deaf();
        let runs: Vec<_> = [3, 1, 2]
            .into_iter()
            .map(|value| {
                let mut run = ours.clone();
                run.figures.insert("x_us".to_owned(), value);
                run
            })
            .collect();
        let over = |median, max| move |_: &str| vec![SweepBound { name: "x_us".to_owned(), median, max }];
        let found = |median, max| {
            let all = aggregate(&runs, over(median, max));
            all.into_iter().find(|aggregate| aggregate.name == "x_us").unwrap()
        };
        let kept = found(Some(2), Some(3));
        assert_eq!((kept.n, kept.median, kept.max, kept.holds), (3, Some(2), Some(3), true));
        assert!(!found(Some(1), None).holds && !found(None, Some(2)).holds);
        assert!(table(&aggregate(&runs, over(Some(2), None))).contains("median ≤ 2 µs"));
    }

    #[test]
    fn unmeasured_figure_violates_its_bound() {
        let (ours, _) = sample::deaf();
        let bounds = |_: &str| vec![SweepBound { name: "none".to_owned(), median: None, max: None }];
        let all = aggregate([&ours], bounds);
        let none = all.iter().find(|aggregate| aggregate.name == "none").unwrap();
        assert!(!none.holds && none.unmeasured == 1);
    }
}
