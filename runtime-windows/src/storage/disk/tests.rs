//! Tests the attach, detach and adoption sequences against a model of Windows, over real block
//! volumes.

mod adoption;
mod commands;
mod model;

use std::{fs, path::Path, sync::Arc};

use anyhow::Result;
use tempfile::TempDir;

use self::model::ModelHost;
use super::{adoption::DiskAdoption, place::DiskPlace};

/// The calls that only query state.
const QUERIES: [&str; 3] = ["is_logged_in", "disks", "partition"];
const SIZE: u64 = 160 << 20;
const FILE: &str = r"tables\größe & 100%.db";

/// A machine with an application's directory.
struct TestSite {
    host: Arc<ModelHost>,
    place: DiskPlace,
    root: TempDir,
}

impl TestSite {
    fn new() -> Result<Self> {
        let root = tempfile::tempdir()?;
        let place = DiskPlace::of(&root.path().join("my data.v1"), &[FILE.into()]);
        fs::create_dir_all(place.dir.join("tables"))?;
        fs::write(place.dir.join(FILE), "rows")?;
        Ok(Self { host: Arc::new(ModelHost::new(root.path())), place, root })
    }

    fn adopted() -> Result<Self> {
        Self::new().and_then(|site| site.adopt(&drop).map(|()| site))
    }

    fn adopt(&self, report: &dyn Fn(String)) -> Result<()> {
        DiskAdoption { host: self.host.clone(), place: &self.place, report }.run(Some(SIZE))
    }
}

fn has_rows(dir: &Path) -> bool {
    fs::read(dir.join(FILE)).is_ok_and(|bytes| bytes == b"rows")
}

#[track_caller]
fn assert_refused(result: Result<()>, words: &str) {
    let text = format!("{:#}", result.expect_err(words));
    assert!(text.contains(words), "{text}");
}
