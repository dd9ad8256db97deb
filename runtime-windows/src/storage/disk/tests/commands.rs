//! Tests which Windows operations each of the daemon's requests causes.

use std::{
    cell::RefCell,
    net::{Ipv4Addr, TcpListener},
    rc::Rc,
    time::Duration,
};

use anyhow::bail;
use havre_core::{
    config::module::{ReplicatedConfig, ReplicatedKind},
    effect::{
        Outcome, OverwriteRight, VolumeEvent,
        VolumeRequest::{self, Fence, Prepare},
    },
    generation::{Generation, Origin},
    ids::NodeId,
};
use havre_runtime::{
    events::report::PastDanger,
    iscsi::IscsiInitiator,
    volume::{
        block::{BlockSettings, DiskAccess, DiskImage},
        path::DataPath,
    },
};

use super::{model::ModelFault, *};
use crate::storage::{disk::WindowsVolume, image};

const FIRST: Generation =
    Generation { number: 1, creator: NodeId(0), nonce: 0, origin: Origin::Forced };
const SERVE: VolumeRequest = VolumeRequest::Serve { generation: FIRST, held: false };
const CLOSE: VolumeRequest = VolumeRequest::Close { clean: true };

struct TestDaemon {
    volume: WindowsVolume,
    events: Rc<RefCell<String>>,
    alarms: std::sync::mpsc::Receiver<PastDanger>,
}

impl TestDaemon {
    fn start(site: &TestSite, change: impl FnOnce(&mut BlockSettings)) -> Result<Self> {
        let notes = site.root.path().join("notes");
        let mut settings = BlockSettings::lone("shop", &site.place.image(), &notes, image::SYSTEM);
        settings.rfs.directories.push(ReplicatedConfig {
            dir: site.place.dir.clone(),
            to_check: vec![FILE.into()],
            ..ReplicatedConfig::default()
        });
        change(&mut settings);
        let events = Rc::<RefCell<String>>::default();
        let log = Rc::clone(&events);
        let report = move |event: VolumeEvent| log.borrow_mut().push_str(&format!("{event:?}"));
        let (raise, alarms) = std::sync::mpsc::channel();
        let alarm = Box::new(move |danger| _ = raise.send(danger));
        let volume = WindowsVolume::start(settings, site.host.clone(), report, alarm)?;
        Ok(Self { volume, events, alarms })
    }

    async fn command(&self, request: VolumeRequest) -> Result<()> {
        match self.volume.command(request).await {
            Outcome::Failed(text) => bail!(text),
            _ => Ok(()),
        }
    }
}

fn run(site: TestSite, test: impl AsyncFnOnce(&TestSite, TestDaemon) -> Result<()>) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    site.host.plan(None);
    let test = async { test(&site, TestDaemon::start(&site, |_| {})?).await };
    tokio::task::LocalSet::new().block_on(&runtime, test)
}

async fn until(holds: impl Fn() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), waiting)
        .await
        .expect("the condition holds in time");
}

fn served(site: &TestSite) -> Option<DiskAccess> {
    DiskAccess::read(&site.root.path().join("notes")).expect("the notes are readable")
}

/// Returns the state-changing calls that were made since the call list was last reset.
fn changes(site: &TestSite) -> String {
    let mut calls = site.host.plan(None);
    calls.retain(|call| !QUERIES.contains(call));
    calls.join(" ")
}

#[test]
fn a_late_disk_is_mounted_and_is_flushed_while_the_target_still_answers() -> Result<()> {
    run(TestSite::adopted()?, async |site, daemon| {
        site.host.state().late = 3;
        daemon.command(Prepare).await?;
        assert_eq!(changes(site), "");
        daemon.command(SERVE).await?;
        assert_eq!(changes(site), "unmount log_in set_online mount");
        assert!(has_rows(&site.place.data()));
        daemon.command(CLOSE).await?;
        assert_eq!(changes(site), "flush unmount dismount set_offline log_out");
        Ok(())
    })
}

#[test]
fn after_a_failure_at_any_step_the_target_closes_and_the_module_can_start_again() -> Result<()> {
    run(TestSite::adopted()?, async |site, daemon| {
        daemon.command(SERVE).await.and(daemon.command(CLOSE).await)?;
        for step in 0..site.host.plan(None).len() {
            for fault in [ModelFault::Once, ModelFault::Lasting] {
                println!("{fault:?} at step {step}");
                site.host.plan(Some((step, fault)));
                assert_eq!(daemon.command(SERVE).await.is_ok(), has_rows(&site.place.data()));
                if daemon.command(CLOSE).await.is_ok() {
                    let state = site.host.state();
                    assert!(state.session.is_none() && !state.is_dirty);
                }
                assert!(served(site).is_none());
                site.host.plan(None);
                daemon.command(SERVE).await?;
                assert!(has_rows(&site.place.data()) && site.host.state().session == served(site));
                daemon.command(CLOSE).await?;
            }
        }
        Ok(())
    })
}

#[test]
fn a_restarted_daemon_keeps_the_mount_but_a_starting_module_mounts_again() -> Result<()> {
    run(TestSite::adopted()?, async |site, daemon| {
        daemon.command(SERVE).await?;
        drop(daemon);
        // A real module has a fixed port. Here each daemon takes a free port, so the test updates
        // the port in the model.
        let daemon = TestDaemon::start(site, |_| {})?;
        assert!(daemon.volume.mounts_outlived());
        changes(site);
        site.host.state().held = Some("set_online");
        let (resumed, ()) = tokio::join!(daemon.command(SERVE), async {
            until(|| site.host.state().calls.contains(&"set_online")).await;
            let portal = served(site).expect("it serves").portal;
            site.host.state().session.as_mut().expect("the session exists").portal = portal;
            site.host.release();
        });
        resumed?;
        assert_eq!(changes(site), "set_online mount");
        drop(daemon);
        let daemon = TestDaemon::start(site, |_| {})?;
        daemon.command(Prepare).await.and(daemon.command(SERVE).await)?;
        assert_eq!(changes(site), "unmount dismount set_offline log_out log_in set_online mount");
        Ok(())
    })
}

#[test]
fn a_fence_is_answered_while_windows_hangs_at_any_step_and_nothing_stays_mounted() -> Result<()> {
    run(TestSite::adopted()?, async |site, daemon| {
        for step in ["unmount", "log_in", "disks", "set_online", "partition", "mount"] {
            site.host.state().held = Some(step);
            let (serving, fenced) = tokio::join!(daemon.command(SERVE), async {
                until(|| site.host.state().calls.contains(&step)).await;
                daemon.command(Fence).await.inspect(|()| site.host.release())
            });
            assert_refused(fenced.and(serving), "no longer permitted");
            until(|| site.host.state().session.is_none() && !site.place.data().exists()).await;
            daemon.command(CLOSE).await?;
            assert!(!changes(site).contains("flush"), "{step}");
        }
        Ok(())
    })
}

#[test]
fn a_flush_that_never_ends_is_ended_by_a_fence_and_reported() -> Result<()> {
    run(TestSite::adopted()?, async |site, daemon| {
        daemon.command(SERVE).await?;
        let access = served(site).expect("it serves");
        site.host.state().held = Some("flush");
        site.host.state().is_impatient = true;
        let (closed, ()) = tokio::join!(daemon.command(CLOSE), async {
            until(|| IscsiInitiator::connect(&access, 0).and_then(|mut it| it.flush()).is_err())
                .await;
            site.host.release();
        });
        assert_refused(closed, "may not have reached the disk");
        assert!(served(site).is_none() && site.host.state().session.is_none());
        Ok(())
    })
}

#[test]
fn a_secondary_sets_its_own_files_aside_each_time_and_a_refused_primary_does_not() -> Result<()> {
    run(TestSite::new()?, async |site, _| {
        let silent_peer = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let peer = silent_peer.local_addr()?;
        let daemon = TestDaemon::start(site, |settings| settings.link.peer = peer)?;
        assert_refused(daemon.command(SERVE).await, "volume adopt");
        assert!(has_rows(&site.place.dir));
        let follow = VolumeRequest::Follow {
            source: NodeId(1),
            generation: FIRST,
            quarantine_as: None,
            full: false,
            overwrites: OverwriteRight::Always,
        };
        daemon.command(follow.clone()).await?;
        fs::remove_file(&site.place.dir)?;
        fs::create_dir_all(site.place.dir.join("reinstalled"))?;
        let adoption = site.place.claim()?;
        assert_refused(daemon.command(follow.clone()).await, "wait until");
        drop(adoption);
        daemon.command(follow).await?;
        assert!(
            has_rows(&site.place.before(1)) && site.place.before(2).join("reinstalled").exists()
        );
        until(|| daemon.events.borrow().contains("before-2")).await;
        Ok(())
    })
}

#[test]
fn a_disk_that_has_grown_is_extended_once() -> Result<()> {
    run(TestSite::adopted()?, async |site, daemon| {
        DiskImage::open(image::SYSTEM.open, &site.place.image())?.enlarge(2 * SIZE)?;
        for expected in [true, false] {
            daemon.command(SERVE).await.and(daemon.command(CLOSE).await)?;
            assert_eq!(changes(site).contains("extend"), expected);
        }
        Ok(())
    })
}

#[test]
fn a_lost_disk_a_missing_file_and_a_dead_initiator_are_reported() -> Result<()> {
    run(TestSite::adopted()?, async |site, daemon| {
        daemon.command(SERVE).await?;
        fs::remove_file(site.place.data().join(FILE))?;
        fs::remove_dir_all(site.place.data())?;
        until(|| daemon.events.borrow().contains("Failed { error: \"Windows has lost")).await;
        fs::create_dir(site.place.data())?;
        daemon.command(CLOSE).await?;
        assert_refused(daemon.command(SERVE).await, "<tocheck>");
        daemon.command(CLOSE).await?;
        site.host.plan(Some((0, ModelFault::Lasting)));
        assert_refused(daemon.command(Prepare).await, "planted");
        Ok(())
    })
}

#[test]
fn flushes_are_turned_on_before_the_application_starts_and_whenever_they_are_turned_off()
-> Result<()> {
    run(TestSite::adopted()?, async |site, daemon| {
        let warnings = || daemon.events.borrow().matches("turned it on again").count();
        site.host.state().skips_flushes = true;
        daemon.command(SERVE).await?;
        assert!(!site.host.state().skips_flushes);
        site.host.state().skips_flushes = true;
        until(|| warnings() == 2 && !site.host.state().skips_flushes).await;
        assert_eq!(Vec::from_iter(daemon.alarms.try_iter()), [PastDanger::FlushesWereOff; 2]);
        daemon.command(CLOSE).await
    })
}

#[test]
fn whole_disks_need_nothing_of_windows() -> Result<()> {
    run(TestSite::adopted()?, async |site, _| {
        let daemon = TestDaemon::start(site, |it| it.rfs.disk.kind = ReplicatedKind::Block)?;
        for request in [Prepare, SERVE, Fence, CLOSE] {
            daemon.command(request).await?;
        }
        assert!(site.host.plan(None).is_empty());
        Ok(())
    })
}
