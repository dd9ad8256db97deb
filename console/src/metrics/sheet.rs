//! The text format of Prometheus, version 0.0.4.

use std::{collections::BTreeMap, fmt};

use super::families::MetricFamily;

/// The samples of one response, by family and labels.
#[derive(Default)]
pub(super) struct MetricSheet(BTreeMap<MetricFamily, BTreeMap<String, f64>>);

impl MetricSheet {
    /// Adds a sample. `labels` are the values of the family's labels, in order.
    pub(super) fn put(&mut self, family: MetricFamily, labels: &[&str], value: impl Into<f64>) {
        let names = family.described().labels;
        assert_eq!(names.len(), labels.len(), "each label of {family:?} has a value");
        let pairs = names.iter().zip(labels).map(|(name, value)| {
            let value = value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
            format!("{name}=\"{value}\"")
        });
        self.0.entry(family).or_default().insert(pairs.collect::<Vec<_>>().join(","), value.into());
    }
}

impl fmt::Display for MetricSheet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (family, samples) in &self.0 {
            let (name, help) = (family.described().name, family.described().help);
            let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
            writeln!(f, "# HELP {name} {help}\n# TYPE {name} {kind}")?;
            for (labels, value) in samples {
                match labels.as_str() {
                    "" => writeln!(f, "{name} {value}")?,
                    labels => writeln!(f, "{name}{{{labels}}} {value}")?,
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_are_escaped() {
        let mut sheet = MetricSheet::default();
        sheet.put(MetricFamily::Ready, &["a\"} 0\n\\"], true);
        let expected = r#"havre_module_ready{module="a\"} 0\n\\"} 1"#;
        assert_eq!(sheet.to_string().lines().skip(2).collect::<Vec<_>>(), [expected]);
    }
}
