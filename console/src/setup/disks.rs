//! The virtual disks onto which the set-up moves the folders of a mirror on Windows. This file
//! chooses and checks their sizes, and [`job`] moves the files.

pub mod job;
pub mod words;

use havre_runtime::volume::block::size;

use super::{SetupResult, survey::ServerSurvey};
use crate::words::Language;

const GIB: u64 = 1 << 30;

/// The folders that need a disk, and the surveys of the servers that will hold the disks.
pub struct DiskSizing<'a> {
    pub folders: Vec<String>,
    pub(super) surveys: &'a [(String, ServerSurvey)],
}

impl DiskSizing<'_> {
    /// Returns the size that `folder` needs for the data of one server.
    fn needed(survey: &ServerSurvey, folder: &str) -> u64 {
        survey.folders.get(folder).map_or(0, |data| size::needed_for(data.bytes, data.files))
    }

    fn free(survey: &ServerSurvey, folder: &str) -> u64 {
        survey.folders.get(folder).map_or(0, |data| data.free_bytes)
    }

    /// Returns the folders on the drive of `folder`, including `folder` itself.
    fn on_drive_of(&self, folder: &str) -> impl Iterator<Item = &String> {
        let drive = |path: &str| path.get(..2).map(str::to_ascii_lowercase);
        self.folders.iter().filter(move |other| drive(other) == drive(folder))
    }

    /// Suggests a size. A disk can grow later but cannot shrink, and writes fail if its image
    /// outgrows the drive. The disks of one drive therefore share four fifths of the free space of
    /// the server that has less.
    pub fn usual(&self, folder: &str) -> String {
        let surveys = || self.surveys.iter().map(|(_, survey)| survey);
        let needed = |folder: &str| surveys().map(|it| Self::needed(it, folder)).max().unwrap_or(0);
        let free = surveys().map(|it| Self::free(it, folder)).min().unwrap_or(0);
        let needs: Vec<u64> = self.on_drive_of(folder).map(|other| needed(other)).collect();
        let spare = (free / 5 * 4).saturating_sub(needs.iter().sum()) / needs.len().max(1) as u64;
        let exact = needed(folder) + spare;
        let rounded = Some(exact / GIB * GIB).filter(|rounded| *rounded >= needed(folder));
        size::text(rounded.unwrap_or(exact).min(size::USUAL_BYTES_MAX))
    }

    /// Checks the sizes for the data of the server `keep`, and returns them in bytes. `typed` has a
    /// size for each folder, one size for all, or none for the usual sizes.
    pub(super) fn take(&self, l: Language, keep: &str, typed: &[String]) -> SetupResult<Vec<u64>> {
        if typed.len() > 1 && typed.len() != self.folders.len() {
            return Err(words::one_size_each(l, self.folders.join(", ")).into());
        }
        let kept = self.surveys.iter().find(|(node, _)| node == keep);
        let needed = |folder: &str| kept.map_or(0, |(_, survey)| Self::needed(survey, folder));
        let (mut sizes, mut typed) = (Vec::new(), typed.iter().cloned().cycle());
        for folder in &self.folders {
            let size = read_size(l, folder, &typed.next().unwrap_or_else(|| self.usual(folder)))?;
            if size < needed(folder) {
                return Err(words::too_small(l, folder, size::text(needed(folder))).into());
            }
            // Each server keeps its previous files, so their space does not become free.
            let all: u64 = self.on_drive_of(folder).map(|other| needed(other)).sum();
            for (node, survey) in self.surveys {
                let lacking = all.saturating_sub(Self::free(survey, folder));
                if lacking > 0 {
                    return Err(words::drive_too_full(l, node, l.bytes(lacking), folder).into());
                }
            }
            sizes.push(size);
        }
        Ok(sizes)
    }
}

pub fn read_size(l: Language, folder: &str, typed: &str) -> SetupResult<u64> {
    let refusal =
        || super::words::bad_answer(l, words::size(l, folder), typed, words::size_form(l));
    size::parse(typed).map_err(|_| refusal().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::setup::survey::FolderFacts;

    const FOLDERS: [&str; 3] = [r"D:\a", r"d:\b", r"E:\c"];

    fn server(name: &str, data_gib: u64, free_gib: u64) -> (String, ServerSurvey) {
        let (bytes, free_bytes) = (data_gib * GIB, free_gib * GIB);
        let facts = FolderFacts { bytes, free_bytes, ..FolderFacts::default() };
        let folders = FOLDERS.map(|folder| (folder.to_owned(), facts.clone())).into();
        (name.to_owned(), ServerSurvey { folders, ..ServerSurvey::default() })
    }

    fn taken(free_gib: u64, typed: &[&str]) -> Result<Vec<u64>, String> {
        let surveys = [server("old", 10, 1000), server("new", 0, free_gib)];
        let sizing = DiskSizing { folders: FOLDERS.map(String::from).into(), surveys: &surveys };
        let typed: Vec<_> = typed.iter().map(|text| (*text).to_owned()).collect();
        let sizes = sizing.take(Language::En, "old", &typed).map_err(|refusal| refusal.0)?;
        Ok(sizes.iter().map(|size| size / GIB).collect())
    }

    #[test]
    fn the_usual_sizes_hold_the_data_and_fit_the_smaller_drive_together() {
        assert_eq!(taken(100, &[]), Ok(vec![40, 40, 80]));
        assert_eq!(taken(21, &[]), Ok(vec![10, 10, 16]));
    }

    #[test]
    fn a_size_or_a_drive_that_is_too_small_is_refused() {
        assert_eq!(taken(100, &["11G"]), Ok(vec![11; 3]));
        assert_eq!(taken(100, &["11G", "12 gb", "1T"]), Ok(vec![11, 12, 1024]));
        for (free_gib, typed, part) in [
            (100, &["10G"][..], "at least 10368M"),
            (100, &["200"], "200G"),
            (100, &["11G", "11G"], "one for each"),
            (20, &[], "new needs 256 MiB more"),
        ] {
            let refusal = taken(free_gib, typed).expect_err(part);
            assert!(refusal.contains(part), "{refusal}");
        }
    }
}
