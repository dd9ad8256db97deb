//! The results of `havre bench`: each cell is the median of its rounds.

use std::fmt;

use super::{site::DirectoryKind, work::BenchmarkWork};

/// The result of one workload in one column of the table.
#[derive(Debug, Clone, Copy)]
pub(super) struct BenchmarkResult {
    /// Operations per second.
    pub(super) rate: f64,
    /// CPU time per operation in microseconds. `paths_us` counts the data paths, and `machine_us`
    /// counts the whole machine.
    pub(super) paths_us: f64,
    pub(super) machine_us: f64,
    /// How much the machine's page cache has grown, in MB.
    pub(super) cache_mb: f64,
}

pub(super) struct BenchmarkTable {
    places: Vec<DirectoryKind>,
    /// For each workload and place, the result of every round.
    rows: Vec<(BenchmarkWork, Vec<Vec<BenchmarkResult>>)>,
    /// For each place, the peak resident memory of the processes that run the data paths.
    memory_kib: Vec<u64>,
}

/// Returns the median of `values`, which must not be empty. For an even count, the median is the
/// mean of the two middle values.
pub(super) fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values = Vec::from_iter(values);
    values.sort_by(f64::total_cmp);
    (values[(values.len() - 1) / 2] + values[values.len() / 2]) / 2.0
}

impl BenchmarkTable {
    pub(super) fn new(places: &[DirectoryKind], works: &[BenchmarkWork]) -> Self {
        let rows = works.iter().map(|work| (*work, vec![Vec::new(); places.len()])).collect();
        Self { places: places.to_vec(), rows, memory_kib: vec![0; places.len()] }
    }

    pub(super) fn add(&mut self, row: usize, column: usize, result: BenchmarkResult) {
        self.rows[row].1[column].push(result);
    }

    pub(super) fn add_memory(&mut self, column: usize, kib: u64) {
        self.memory_kib[column] = self.memory_kib[column].max(kib);
    }

    fn section(
        &self,
        f: &mut fmt::Formatter<'_>,
        heading: &str,
        figure: fn(&BenchmarkResult) -> f64,
    ) -> fmt::Result {
        writeln!(f, "{heading}")?;
        for (work, cells) in &self.rows {
            write!(f, "{:36}", work.name())?;
            for rounds in cells {
                write!(f, "{:>11.1}", median(rounds.iter().map(figure)))?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

impl fmt::Display for BenchmarkTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:36}", "operations per second")?;
        for place in &self.places {
            write!(f, "{:>11}", place.name())?;
        }
        writeln!(f)?;
        for (work, cells) in &self.rows {
            write!(f, "{:36}", work.name())?;
            let mut base = 0.0;
            for (place, rounds) in self.places.iter().zip(cells) {
                let rate = median(rounds.iter().map(|result| result.rate));
                if place.is_base() {
                    base = rate;
                    write!(f, "{base:>11.0}")?;
                } else {
                    write!(f, "{:>11.2}", rate / base)?;
                }
            }
            writeln!(f)?;
        }
        self.section(f, "CPU time of source and target, us per operation", |result| {
            result.paths_us
        })?;
        self.section(f, "CPU time of the whole machine, us per operation", |it| it.machine_us)?;
        self.section(f, "growth of the machine's page cache, MB", |result| result.cache_mb)?;
        write!(f, "{:36}", "most resident memory, MB")?;
        for kib in &self.memory_kib {
            write!(f, "{:>11.1}", *kib as f64 / 1000.0 * 1.024)?;
        }
        writeln!(f)
    }
}
