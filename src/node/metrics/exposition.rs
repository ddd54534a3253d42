//! Writes Prometheus' text format, version 0.0.4.
//!
//! This is our own code because all values are collected at each scrape, for each node. A global registry would mix the
//! nodes of one process.

use crate::histogram::Histogram;
use std::fmt::Write;

/// The prefix of all metric names.
const PREFIX: &str = "hustings_";
/// Maximum length of a label's value in characters. Names of nodes and functions are never longer, so two of them
/// cannot become one series.
const MAX_LABEL: usize = crate::net::wire::MAX_NAME;
/// The content type of a scrape.
pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum Kind {
    /// Can increase and decrease.
    Gauge,
    /// Only increases, or starts again at 0.
    Counter,
    Histogram,
}

pub(crate) type Labels<'a> = &'a [(&'a str, &'a str)];

/// The text so far.
#[derive(Debug, Default)]
pub(crate) struct Exposition {
    text: String,
    family: &'static str,
}

impl Exposition {
    /// Starts a metric family; its samples follow. Each family may be started only once.
    pub(crate) fn family(&mut self, name: &'static str, kind: Kind, help: &str) -> &mut Self {
        let word: &str = kind.into();
        self.family = name;
        // Writing to a string cannot fail.
        let _ = write!(self.text, "# HELP {PREFIX}{name} {help}\n# TYPE {PREFIX}{name} {word}\n");
        self
    }

    /// Adds a sample to the present family.
    pub(crate) fn sample(&mut self, labels: Labels, value: f64) -> &mut Self {
        self.line("", labels, None, value)
    }

    /// Adds a family without labels, and its sample if it has one.
    pub(crate) fn single(
        &mut self,
        name: &'static str,
        kind: Kind,
        help: &str,
        value: impl Into<Option<f64>>,
    ) {
        self.family(name, kind, help);
        value.into().map(|value| self.sample(&[], value));
    }

    /// Adds a sample for each value of one label.
    pub(crate) fn counts(&mut self, label: &str, values: &[&str], counts: &[u64]) {
        for (value, count) in values.iter().zip(counts) {
            self.sample(&[(label, value)], *count as f64);
        }
    }

    /// Adds a histogram to the present family.
    pub(crate) fn histogram(&mut self, labels: Labels, histogram: &Histogram) -> &mut Self {
        for (bound, count) in histogram.cumulated() {
            self.line("_bucket", labels, Some(bound), count as f64);
        }
        self.line("_sum", labels, None, histogram.sum());
        self.line("_count", labels, None, histogram.count() as f64)
    }

    fn line(&mut self, suffix: &str, labels: Labels, le: Option<f64>, value: f64) -> &mut Self {
        let _ = write!(self.text, "{PREFIX}{}{suffix}", self.family);
        let mut mark = '{';
        for (name, text) in labels {
            let _ = write!(self.text, "{mark}{name}=\"{}\"", escape(text));
            mark = ',';
        }
        if let Some(bound) = le {
            let _ = write!(self.text, "{mark}le=\"{}\"", number(bound));
            mark = ',';
        }
        let end = if mark == ',' { "}" } else { "" };
        let _ = writeln!(self.text, "{end} {}", number(value));
        self
    }

    pub(crate) fn into_text(self) -> String {
        self.text
    }
}

fn number(value: f64) -> String {
    match value {
        v if v == f64::INFINITY => "+Inf".to_owned(),
        v if v == f64::NEG_INFINITY => "-Inf".to_owned(),
        // Adding 0 turns a negative zero into a positive one.
        v => (v + 0.0).to_string(),
    }
}

/// Escapes a label's value. Users choose the names of tasks, so control characters are replaced.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars().take(MAX_LABEL) {
        match character {
            '\\' => escaped.push_str("\\\\"),
            '"' => escaped.push_str("\\\""),
            '\n' => escaped.push_str("\\n"),
            c if c.is_control() => escaped.push('?'),
            c => escaped.push(c),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn families_samples_and_histograms_are_written_as_prometheus_reads_them() {
        let mut text = Exposition::default();
        text.single("term", Kind::Gauge, "The term.", 7.0);
        let labels = [("task", "a\"b\\c\nd\u{1b}"), ("outcome", "failed")];
        text.family("tasks_completed_total", Kind::Counter, "Tasks.").sample(&labels, 2.0);
        let mut waits = Histogram::new(&[0.5]);
        waits.observe(0.25);
        waits.observe(2.0);
        text.family("wait_seconds", Kind::Histogram, "Waits.").histogram(&[], &waits);
        let expected = "\
# HELP hustings_term The term.
# TYPE hustings_term gauge
hustings_term 7
# HELP hustings_tasks_completed_total Tasks.
# TYPE hustings_tasks_completed_total counter
hustings_tasks_completed_total{task=\"a\\\"b\\\\c\\nd?\",outcome=\"failed\"} 2
# HELP hustings_wait_seconds Waits.
# TYPE hustings_wait_seconds histogram
hustings_wait_seconds_bucket{le=\"0.5\"} 1
hustings_wait_seconds_bucket{le=\"+Inf\"} 2
hustings_wait_seconds_sum 2.25
hustings_wait_seconds_count 2
";
        assert_eq!(text.into_text(), expected);
    }

    #[test]
    fn odd_numbers_have_their_words() {
        for (value, expected) in
            [(f64::INFINITY, "+Inf"), (f64::NEG_INFINITY, "-Inf"), (f64::NAN, "NaN"), (-0.0, "0")]
        {
            assert_eq!(number(value), expected);
        }
    }
}
