//! The restore points in a repository.
//!
//! A point consists of two restic snapshots. The first holds the data. The second, the
//! *description*, holds the module's package and `cluster.xml`. The description is written only
//! after the data have proved complete, so a failed backup never becomes a point, even in a
//! repository in which nothing can be deleted. All other facts about a point are tags of the form
//! `KEY=VALUE`.

use std::{
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, ensure};
use havre_runtime::events::time::{ms_of_stamp, stamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{BackupPlan, restic::Restic};

/// The tag of a description.
pub const POINT_TAG: &str = "havre-point";
/// The name of the point that a restore makes first.
pub const BEFORE_RESTORE: &str = "before-restore";
/// The name of that point if the restore undoes another. An interrupted undo can thus be repeated.
pub const BEFORE_UNDO: &str = "before-undo";
/// The tag of a description that holds names which restic cannot store, and the file with them.
pub const RAW_NAMES: &str = "raw-names.json";
const DAY_MS: u64 = 86_400_000;
/// The maximum number of entries that are returned for one folder.
pub(super) const ENTRIES_MAX: usize = 1_000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestorePoint {
    /// The id of the restic snapshot that holds the data.
    pub id: String,
    pub repository: String,
    /// The point holds every write that was acknowledged before this time.
    pub time_ms: u64,
    pub name: Option<String>,
    /// The node that made the point.
    pub node: String,
    pub generation: String,
    pub bytes: u64,
    pub directories: Vec<PathBuf>,
    /// The id of the description, if that holds the file [`RAW_NAMES`].
    pub raw_names: Option<String>,
}

#[derive(Debug, Deserialize)]
struct ResticSnapshot {
    id: String,
    hostname: String,
    paths: Vec<PathBuf>,
    tags: Vec<String>,
}

/// The snapshots of one module.
#[derive(Debug)]
pub struct PointListing {
    /// The newest point comes first.
    pub points: Vec<RestorePoint>,
    snapshots: Vec<ResticSnapshot>,
}

#[derive(Debug, Deserialize)]
pub(super) struct StoredEntry {
    pub(super) path: PathBuf,
    #[serde(rename = "type")]
    pub(super) kind: String,
    pub(super) size: Option<u64>,
}

impl RestorePoint {
    pub fn short_id(&self) -> &str {
        self.id.get(..8).unwrap_or(&self.id)
    }

    /// Returns the time as `2027-01-12 09:00:00`, in UTC.
    pub fn time(&self) -> String {
        shown_time(UNIX_EPOCH + Duration::from_millis(self.time_ms))
    }

    /// Returns whether a restore has made this point. It may hold the damage that was undone.
    pub fn is_before_restore(&self) -> bool {
        matches!(self.name.as_deref(), Some(BEFORE_RESTORE | BEFORE_UNDO))
    }

    fn generation_number(&self) -> Option<u64> {
        self.generation.strip_prefix('g')?.split('.').next()?.parse().ok()
    }
}

impl ResticSnapshot {
    fn value(&self, key: &str) -> Option<&str> {
        self.tags.iter().find_map(|tag| tag.strip_prefix(key)?.strip_prefix('='))
    }

    fn time_ms(&self) -> Option<u64> {
        self.value("time")?.parse().ok()
    }

    /// Returns the id of the data, if this snapshot is a description. The id may be abbreviated.
    fn data(&self) -> Option<&str> {
        self.value("data").filter(|id| id.len() >= 8 && self.tags.iter().any(|it| it == POINT_TAG))
    }
}

impl PointListing {
    pub fn read(restic: &Restic<'_>, module: &str) -> Result<Self> {
        let tag = format!("module={module}");
        let output = restic.run(&["snapshots", "--no-lock", "--json", "--tag", &tag])?;
        let snapshots: Option<_> = serde_json::from_slice(&output).context("restic's list")?;
        Ok(Self::of(snapshots.unwrap_or_default(), &restic.repository.name))
    }

    fn of(mut snapshots: Vec<ResticSnapshot>, repository: &str) -> Self {
        snapshots.sort_by(|one, other| one.id.cmp(&other.id));
        let point = |description: &ResticSnapshot| {
            let id = description.data()?;
            let data = snapshots.get(snapshots.partition_point(|it| it.id.as_str() < id))?;
            data.id.starts_with(id).then_some(RestorePoint {
                id: data.id.clone(),
                repository: repository.to_owned(),
                time_ms: description.time_ms()?,
                name: description.value("name").map(str::to_owned),
                node: description.hostname.clone(),
                generation: description.value("generation")?.to_owned(),
                bytes: description.value("bytes")?.parse().ok()?,
                directories: data.paths.clone(),
                raw_names: description
                    .tags
                    .iter()
                    .any(|tag| tag == RAW_NAMES)
                    .then(|| description.id.clone()),
            })
        };
        let mut points = Vec::from_iter(snapshots.iter().filter_map(point));
        points.sort_by_key(|point| std::cmp::Reverse(point.time_ms));
        Self { points, snapshots }
    }

    /// Returns the newest point with this id or name.
    pub fn named(&self, word: &str) -> Option<&RestorePoint> {
        let has_id = |point: &RestorePoint| word.len() >= 8 && point.id.starts_with(word);
        self.points.iter().find(|point| has_id(point) || point.name.as_deref() == Some(word))
    }

    /// Like [`named`](Self::named), but fails if a restore has made the newest point of that name
    /// from data that are not newer than an earlier one's, as it does on an outdated node.
    pub fn unambiguously_named(&self, word: &str) -> Result<Option<&RestorePoint>> {
        let is_meant =
            |it: &&RestorePoint| it.is_before_restore() && it.name.as_deref() == Some(word);
        let mut points = self.points.iter().filter(is_meant);
        // Each attempt at a restore saves the same generation again.
        if let Some(last) = points.next()
            && let Some(earlier) = points.find(|it| it.generation != last.generation)
        {
            let [about_last, about_earlier] = [last, earlier]
                .map(|it| format!("{} ({} UTC, from {})", it.short_id(), it.time(), it.node));
            ensure!(
                last.generation_number() > earlier.generation_number(),
                "the last point {word}, {about_last}, may hold older data than an earlier one, \
                 {about_earlier}: choose one of them by its id"
            );
        }
        Ok(self.named(word))
    }

    /// Returns the newest point that is not later than this time.
    pub fn at(&self, time_ms: u64) -> Option<&RestorePoint> {
        self.points.iter().find(|point| point.time_ms <= time_ms && !point.is_before_restore())
    }

    /// Returns the snapshots of this cluster that the plan no longer needs. To make pruning rare,
    /// the list stays empty until a snapshot has been expired for a while.
    pub fn expired(&self, cluster: &str, plan: &BackupPlan, now_ms: u64) -> Vec<&str> {
        // Counting as well as measuring keeps the points through an outage or a jump of the clock.
        let (count, keep_ms) = ((plan.keep_s / plan.every_s.max(1)).max(1), plan.keep_s * 1_000);
        let oldest = self.points.get(count as usize - 1).or(self.points.last());
        let limit_ms = now_ms.saturating_sub(keep_ms).min(oldest.map_or(0, |it| it.time_ms));
        let own = self.snapshots.iter().filter(|it| it.value("cluster") == Some(cluster));
        let before =
            |limit_ms| own.clone().filter(move |it| it.time_ms().is_some_and(|at| at < limit_ms));
        let is_due = before(limit_ms.saturating_sub(DAY_MS.min(keep_ms / 10))).next().is_some();
        before(limit_ms).filter(|_| is_due).map(|it| it.id.as_str()).collect()
    }
}

/// Formats a time in UTC, to the second.
pub fn shown_time(time: SystemTime) -> String {
    stamp(time)[..19].to_owned()
}

/// Parses a time in UTC. It returns the last millisecond of that second, as the list shows seconds.
pub fn parse_time(text: &str) -> Result<u64> {
    let text = text.trim().trim_end_matches("UTC").trim_end_matches(['Z', ' ']).replace('T', " ");
    ms_of_stamp(&format!("{text}.999"))
        .or_else(|| ms_of_stamp(&format!("{text}:00.999")))
        .context("write the time in UTC, such as \"2027-01-12 09:00\"")
}

/// Returns the first entries of a folder in a point.
pub(super) fn entries(restic: &Restic<'_>, id: &str, folder: &Path) -> Result<Vec<StoredEntry>> {
    let mut entries = Vec::new();
    let words = ["ls", "--no-lock", "--json", "--", id].map(AsRef::as_ref);
    restic.stream(
        Path::new("/"),
        &[&words[..], &[folder.as_os_str()]].concat(),
        &mut |output| {
            let lines = BufReader::new(output).lines().map_while(std::io::Result::ok);
            let all = lines.filter_map(|line| serde_json::from_str::<StoredEntry>(&line).ok());
            entries.extend(all.filter(|it| it.path.parent() == Some(folder)).take(ENTRIES_MAX));
            Ok(())
        },
    )?;
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    /// Returns the two snapshots of a point that was made in this hour.
    fn point(hour: u64, cluster: &str) -> [ResticSnapshot; 2] {
        let snapshot = |id: String, more: &str| ResticSnapshot {
            id,
            hostname: "node2".into(),
            paths: vec!["/srv/shop".into()],
            tags: Vec::from_iter(
                format!("time={} cluster={cluster} {more}", hour * HOUR_MS)
                    .split(' ')
                    .map(Into::into),
            ),
        };
        let about = format!("{POINT_TAG} data={hour:08} generation=g1 bytes=7");
        [snapshot(format!("{hour:08}aa"), ""), snapshot(format!("d{hour:07}"), &about)]
    }

    #[test]
    fn a_point_needs_both_of_its_snapshots() {
        let ([data, _], [_, description]) = (point(1, "a"), point(2, "a"));
        let all = [data, description].into_iter().chain(point(3, "a"));
        let listing = PointListing::of(all.collect(), "office");
        assert_eq!(Vec::from_iter(listing.points.iter().map(|it| &it.id)), ["00000003aa"]);
        assert!(listing.at(3 * HOUR_MS).is_some() && listing.at(3 * HOUR_MS - 1).is_none());
    }

    #[test]
    fn only_old_points_of_this_cluster_expire_and_a_wrong_clock_takes_none() {
        let all = (2..=8).flat_map(|hour| point(hour, "a")).chain(point(1, "other"));
        let listing = PointListing::of(all.collect(), "office");
        let plan = BackupPlan { every_s: 3_600, keep_s: 5 * 3_600, ..BackupPlan::default() };
        assert_eq!(listing.expired("a", &plan, 8 * HOUR_MS), ["00000002aa", "d0000002"]);
        assert_eq!(listing.expired("a", &plan, 9_000 * HOUR_MS).len(), 4);
        assert!(listing.expired("a", &plan, 7 * HOUR_MS + 1).is_empty());
    }

    #[test]
    fn an_undo_does_not_guess_if_an_outdated_copy_was_saved_last() {
        let chosen = |generations: [&str; 3]| {
            let all = [1, 2, 3].into_iter().flat_map(|hour| point(hour, "a"));
            let mut listing = PointListing::of(all.collect(), "office");
            for (point, generation) in listing.points.iter_mut().rev().zip(generations) {
                (point.name, point.generation) = (Some(BEFORE_RESTORE.into()), generation.into());
            }
            assert!(listing.unambiguously_named("00000002").is_ok_and(|it| it.is_some()));
            listing.unambiguously_named(BEFORE_RESTORE).ok()?.map(|it| it.id.clone())
        };
        assert_eq!(chosen(["g9.n0", "g10.n1", "g10.n1"]).as_deref(), Some("00000003aa"));
        assert_eq!(chosen(["g8.n0", "g10.n0", "g9.n1"]), None);
        assert_eq!(chosen(["g10.n0", "g9.n1", "g9.n1"]), None);
        assert_eq!(chosen(["g8.n0", "g9.n0", "g9.n1"]), None);
    }

    #[test]
    fn a_time_means_the_end_of_its_second() {
        let parse = |text| parse_time(text).ok();
        assert_eq!(parse("1970-01-01 00:01"), Some(60_999));
        assert_eq!(parse("1970-01-01T00:01:02Z"), Some(62_999));
        assert_eq!(parse("1970-01-01 00:01:02 UTC"), Some(62_999));
        assert_eq!(parse("yesterday"), None);
    }
}
