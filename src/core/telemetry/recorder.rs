//! A recorder for the `metrics` crate, which writes Prometheus' text format.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use metrics::{Counter, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, Metadata, SharedString, Unit};

/// The upper bounds of the buckets of all histograms, in seconds.
const BOUNDS: [f64; 16] =
    [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, f64::INFINITY];

/// The kind of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Only increases.
    Counter,
    /// Increases and decreases.
    Gauge,
    /// Counts durations in buckets, from 0.1 ms to 10 s.
    Histogram,
}

impl Kind {
    /// As in the text format.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

/// One metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Metric {
    /// Its name. The unit is its last word, before `total`.
    pub name: &'static str,
    /// Its kind.
    pub kind: Kind,
    /// Its labels.
    pub labels: &'static [&'static str],
    /// Its meaning.
    pub meaning: &'static str,
}

/// A row in a table of metrics.
pub const fn row(name: &'static str, kind: Kind, labels: &'static [&'static str], meaning: &'static str) -> Metric {
    Metric { name, kind, labels, meaning }
}

/// Stores series. The macros of the `metrics` crate write to it, and [`Recorder::render`] reads it.
///
/// A series stays as long as its recorder. So series whose labels come and go belong in a recorder that lasts for one scrape.
#[derive(Debug, Clone, Default)]
pub struct Recorder {
    /// Counters, and the bits of gauges.
    numbers: Arc<Series<AtomicU64>>,
    histograms: Arc<Series<Buckets>>,
}

/// Values by the name of their metric, and by their labels as text: `cause="replay"`. They are atomics, so a scrape does not delay code that
/// keeps a handle.
#[derive(Debug, Default)]
struct Series<T>(Mutex<BTreeMap<String, BTreeMap<String, Arc<T>>>>);

impl<T: Default> Series<T> {
    /// The value of a series; created at its first use.
    fn get(&self, key: &Key) -> Arc<T> {
        let mut labels = String::new();
        for label in key.labels() {
            labels.extend([if labels.is_empty() { "" } else { "," }, label.key(), "=\""]);
            for letter in label.value().chars() {
                match letter {
                    '\n' => labels.push_str("\\n"),
                    '\\' | '"' => labels.extend(['\\', letter]),
                    _ => labels.push(letter),
                }
            }
            labels.push('"');
        }
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(all.entry(key.name().to_owned()).or_default().entry(labels).or_default())
    }

    fn each(&self, name: &str, mut read: impl FnMut(&str, &T)) {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.get(name).into_iter().flatten().for_each(|(labels, value)| read(labels, value));
    }
}

#[derive(Debug, Default)]
struct Buckets {
    /// A value counts in its first bucket only.
    counts: [AtomicU64; BOUNDS.len()],
    /// The bits of a float.
    sum: AtomicU64,
}

impl HistogramFn for Buckets {
    fn record(&self, value: f64) {
        if let Some((_, count)) = BOUNDS.iter().zip(&self.counts).find(|(bound, _)| value <= **bound) {
            count.fetch_add(1, Ordering::Relaxed);
            GaugeFn::increment(&self.sum, value);
        }
    }
}

impl Buckets {
    fn render(&self, text: &mut String, name: &str, labels: &str) {
        let (mut total, comma) = (0, if labels.is_empty() { "" } else { "," });
        for (bound, count) in BOUNDS.iter().zip(&self.counts) {
            total += count.load(Ordering::Relaxed);
            let bound = if bound.is_finite() { bound.to_string() } else { "+Inf".to_owned() };
            sample(text, &format!("{name}_bucket"), &format!("{labels}{comma}le=\"{bound}\""), total);
        }
        sample(text, &format!("{name}_sum"), labels, f64::from_bits(self.sum.load(Ordering::Acquire)));
        sample(text, &format!("{name}_count"), labels, total);
    }
}

fn sample(text: &mut String, name: &str, labels: &str, value: impl std::fmt::Display) {
    // Writing to a string does not fail.
    let _ =
        if labels.is_empty() { writeln!(text, "{name} {value}") } else { writeln!(text, "{name}{{{labels}}} {value}") };
}

impl Recorder {
    /// Makes a new recorder the recorder of this process.
    ///
    /// # Errors
    /// A recorder is installed already.
    pub fn install() -> Result<Self, metrics::SetRecorderError<Self>> {
        let recorder = Self::default();
        metrics::set_global_recorder(recorder.clone())?;
        Ok(recorder)
    }

    /// These metrics in Prometheus' text format, version 0.0.4.
    pub fn render(&self, metrics: &[Metric]) -> String {
        let mut text = String::new();
        for Metric { name, kind, meaning, .. } in metrics {
            let _ = writeln!(text, "# HELP {name} {meaning}\n# TYPE {name} {}", kind.word());
            let bits = |value: &AtomicU64| value.load(Ordering::Acquire);
            match kind {
                Kind::Counter => self.numbers.each(name, |labels, value| sample(&mut text, name, labels, bits(value))),
                Kind::Gauge => self
                    .numbers
                    .each(name, |labels, value| sample(&mut text, name, labels, f64::from_bits(bits(value)))),
                Kind::Histogram => {
                    self.histograms.each(name, |labels, buckets| buckets.render(&mut text, name, labels))
                }
            }
        }
        text
    }
}

impl metrics::Recorder for Recorder {
    // The table that `render` gets describes the metrics.
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.numbers.get(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.numbers.get(key))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(self.histograms.get(key))
    }
}

#[cfg(test)]
mod tests {
    use metrics::{counter, gauge, histogram, with_local_recorder};

    use super::*;

    #[test]
    fn series_are_rendered_with_escaped_labels() {
        let recorder = Recorder::default();
        with_local_recorder(&recorder, || {
            gauge!("members", "status" => "ready").set(2.0);
            gauge!("members", "status" => "down").increment(0.5);
            counter!("errors", "direction" => "send", "error" => "a \"b\"\\\n").increment(3);
        });
        let text = recorder.render(&[row("members", Kind::Gauge, &[], ""), row("errors", Kind::Counter, &[], "")]);
        assert!(text.contains("members gauge\nmembers{status=\"down\"} 0.5\nmembers{status=\"ready\"} 2\n"), "{text}");
        assert!(text.ends_with("\nerrors{direction=\"send\",error=\"a \\\"b\\\"\\\\\\n\"} 3\n"), "{text}");
    }

    #[test]
    fn bucket_counts_all_values_up_to_its_bound() {
        let recorder = Recorder::default();
        with_local_recorder(&recorder, || [0.25, 0.5, 60.0].map(|seconds| histogram!("step").record(seconds)));
        let text = recorder.render(&[row("step", Kind::Histogram, &[], "")]);
        for (bound, count) in [("0.1", 0), ("0.25", 1), ("0.5", 2), ("10", 2), ("+Inf", 3)] {
            assert!(text.contains(&format!("\nstep_bucket{{le=\"{bound}\"}} {count}\n")), "{text}");
        }
        assert!(text.ends_with("\nstep_sum 60.75\nstep_count 3\n"), "{text}");
    }
}
