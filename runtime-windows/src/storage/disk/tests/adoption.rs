//! Tests that adoption loses no data, whichever step fails or is interrupted.

use std::{
    cell::RefCell,
    fs::File,
    os::windows::fs::OpenOptionsExt as _,
    panic::{AssertUnwindSafe, catch_unwind},
};

use windows_sys::Win32::Storage::FileSystem::{
    FILE_FLAG_BACKUP_SEMANTICS, FILE_SHARE_READ, FILE_SHARE_WRITE,
};

use super::{model::ModelFault, *};
use crate::storage::disk::{
    adoption::{run_all, size_for},
    host::DiskHost,
    native::DriveRoom,
    security,
};

#[track_caller]
fn assert_adopted(TestSite { host, place, .. }: &TestSite) {
    assert!(place.image().exists() && has_rows(&place.before(1)));
    assert!(has_rows(&host.newest_data()) || has_rows(&place.data()));
    assert_eq!(host.link_of(&place.dir), Some(place.data()));
    assert!(host.state().session.is_none());
    assert!(!host.state().is_dirty && !place.folder.join("adopting").exists());
}

#[track_caller]
fn assert_untouched(TestSite { place, .. }: &TestSite) {
    assert!(has_rows(&place.dir));
    assert!(!place.image().exists() && !place.folder.join("adopting").exists());
}

#[test]
fn files_arrive_with_rights_and_times_and_the_old_ones_are_kept() -> Result<()> {
    let site = TestSite::new()?;
    let deep = "a long name of a folder\\".repeat(12);
    fs::create_dir_all(site.place.dir.join(&deep))?;
    fs::write(site.place.dir.join(&deep).join("file"), vec![7; 3 << 20])?;
    let long_ago = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1 << 30);
    File::options().write(true).open(site.place.dir.join(FILE))?.set_modified(long_ago)?;
    security::seal(&site.place.dir.join("tables"))?;
    let rights = security::read(&site.place.dir.join("tables"))?;
    let messages = RefCell::new(String::new());
    site.adopt(&|line| messages.borrow_mut().push_str(&line))?;
    assert_adopted(&site);
    let data = site.host.newest_data();
    assert_eq!(fs::read_dir(&data)?.count(), 2, "Windows' own folders are not in the data folder");
    assert_eq!(fs::metadata(data.join(&deep).join("file"))?.len(), 3 << 20);
    assert_eq!(fs::metadata(data.join(FILE))?.modified()?, long_ago);
    assert!(security::read(&data.join("tables"))? == rights);
    assert!(security::read(&data.join(deep))? != rights);
    assert!(
        ["copied 3.0 MiB of 3.0 MiB", "before-1"].iter().all(|it| messages.borrow().contains(it))
    );
    assert_refused(site.adopt(&drop), "already exists");
    Ok(())
}

fn with_a_fault_at_every_step(fault: ModelFault) -> Result<()> {
    let steps = TestSite::adopted()?.host.plan(None);
    for (step, name) in steps.into_iter().enumerate() {
        if fault == ModelFault::Death && QUERIES.contains(&name) {
            // An interruption here would leave the same state as an interruption at the next call.
            continue;
        }
        println!("{fault:?} at step {step}, {name}");
        let site = TestSite::new()?;
        site.host.plan(Some((step, fault)));
        match catch_unwind(AssertUnwindSafe(|| site.adopt(&drop))) {
            Ok(result) => assert_refused(result, "planted"),
            Err(cause) => assert!(cause.is::<ModelFault>()),
        }
        assert!(!site.place.image().exists());
        assert!(has_rows(&site.place.dir) || has_rows(&site.place.before(1)));
        let was_written = fs::write(site.place.dir.join("newer"), "rows").is_ok();
        site.host.plan(None);
        site.adopt(&drop)?;
        assert_adopted(&site);
        assert_eq!(site.host.newest_data().join("newer").exists(), was_written);
    }
    Ok(())
}

#[test]
fn a_failure_at_any_step_loses_nothing_and_the_next_attempt_succeeds() -> Result<()> {
    with_a_fault_at_every_step(ModelFault::Lasting)
}

#[test]
fn an_interruption_at_any_step_loses_nothing_and_the_next_attempt_succeeds() -> Result<()> {
    with_a_fault_at_every_step(ModelFault::Death)
}

#[test]
fn a_copy_that_differs_never_becomes_the_disk() -> Result<()> {
    let site = TestSite::new()?;
    let meddle = |moment: &str, file: &Path| {
        site.adopt(&|line| drop(line.starts_with(moment).then(|| fs::write(file, "rowz"))))
    };
    assert_refused(meddle("copied", &site.place.data().join(FILE)), "its copy differs");
    assert_untouched(&site);
    assert_refused(
        meddle("creating", &site.place.dir.join("late")),
        "files changed during the copy",
    );
    assert_untouched(&site);
    Ok(())
}

#[test]
fn of_several_directories_none_changes_before_all_are_copied() -> Result<()> {
    let sites = [TestSite::new()?, TestSite::new()?];
    let adopt = |sizes: [u64; 2], report: &dyn Fn(String)| {
        let all = sites.iter().zip(sizes).map(|(TestSite { host, place, .. }, size)| {
            (DiskAdoption { host: host.clone(), place, report }, Some(size))
        });
        run_all(&all.collect::<Vec<_>>())
    };
    assert_refused(adopt([SIZE, 1 << 20], &drop), "larger --size");
    sites.iter().for_each(assert_untouched);
    assert!(!sites[0].host.plan(None).contains(&"log_in"), "refused before anything is copied");
    // A reader that allows no deletion keeps the second directory from being renamed.
    let mut reader = File::options();
    reader.read(true).share_mode(FILE_SHARE_READ | FILE_SHARE_WRITE);
    let reader = reader.custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(&sites[1].place.dir)?;
    assert_refused(adopt([SIZE; 2], &drop), "cannot be moved away");
    sites.iter().for_each(assert_untouched);
    drop(reader);
    let (second, late) = (format!("scanning {}", sites[1].place.dir.display()), "late");
    let meddle =
        |line| drop((line == second).then(|| fs::write(sites[0].place.dir.join(late), "")));
    assert_refused(adopt([SIZE; 2], &meddle), "files changed during the copy");
    sites.iter().for_each(assert_untouched);
    adopt([SIZE; 2], &drop)?;
    sites.iter().for_each(assert_adopted);
    assert!(sites[0].host.newest_data().join(late).exists());
    Ok(())
}

#[test]
fn a_busy_or_wrong_directory_is_refused_before_a_disk_is_created() -> Result<()> {
    let site = TestSite::new()?;
    let DiskPlace { dir, .. } = &site.place;
    for (obstacle, words) in [
        (site.place.claim()?, "wait until"),
        (File::options().append(true).open(dir.join(FILE))?, "100%.db: it is in use"),
    ] {
        assert_refused(site.adopt(&drop), words);
        drop(obstacle);
        assert_untouched(&site);
    }
    fs::remove_file(dir.join(FILE))?;
    assert_refused(site.adopt(&drop), "<tocheck>");
    fs::remove_dir_all(dir)?;
    assert_refused(site.adopt(&drop), "is missing");
    site.host.link(dir, &site.place.data())?;
    assert_refused(site.adopt(&drop), "without a disk");
    site.host.link(dir, site.root.path())?;
    assert_refused(site.adopt(&drop), "is a link to");
    assert_refused(
        DiskPlace::of(Path::new(r"C:\"), &[]).inspect(&*site.host).map(drop),
        "whole drive",
    );
    assert!(!site.host.plan(None).contains(&"log_in"));
    Ok(())
}

#[test]
fn disk_and_drive_must_have_space_for_the_files() {
    let drive = DriveRoom { free: 2 << 30, total: (8 << 30) + 512 };
    assert_eq!(size_for(1 << 30, drive, None).ok(), Some(8 << 30));
    assert_refused(size_for(1 << 30, drive, Some(1 << 29)).map(drop), "larger --size");
    assert_refused(size_for(3 << 30, drive, None).map(drop), "free some space");
}
