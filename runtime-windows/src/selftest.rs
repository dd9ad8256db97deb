//! `havre selftest`: tests on this machine the Windows features that Havre needs, and prints a
//! report. The checks use the daemon's own code. They use no address except 127.0.0.1 and the
//! address that the user gives, which they announce to the neighbours.

mod capture;
mod directory;
mod farm;
mod machine;
mod pressure;
mod report;
mod server;
mod sockets;

use std::{net::IpAddr, path::PathBuf, process::ExitCode, time::Duration};

use anyhow::{Context as _, Result};

use self::report::SelftestReport;

const WAIT_LIMIT: Duration = Duration::from_secs(120);
const TICK: Duration = Duration::from_millis(100);

/// The options of `havre selftest`. The command's help explains each of them.
#[derive(Debug)]
pub struct SelftestOptions {
    pub dir: Option<PathBuf>,
    pub address: Option<IpAddr>,
    pub beyond_memory: bool,
    pub sleep: bool,
    pub serve: Option<PathBuf>,
}

pub fn run(args: &SelftestOptions) -> Result<ExitCode> {
    if let Some(dir) = &args.serve {
        return server::serve(dir).map(|()| ExitCode::SUCCESS);
    }
    let parent = args.dir.clone().unwrap_or_else(std::env::temp_dir);
    let folder = tempfile::Builder::new().prefix("havre-selftest-").tempdir_in(&parent);
    let folder = folder
        .with_context(|| format!("cannot work in {}: name another --dir", parent.display()))?;
    let mut report = SelftestReport::begin();
    report.check("system", machine::system);
    report.check("file system filters", machine::filters);
    report.check("protection", machine::protection);
    report.check("clock", machine::clock);
    report.check("clock over a sleep", || machine::clock_over_sleep(args.sleep));
    report.check("records", || machine::records(folder.path()));
    report.check("job objects", machine::jobs);
    report.check("code page", machine::code_page);
    report.check("inherited sockets", sockets::inheritance);
    report.check("closed ports", sockets::closed_ports);
    let usable = report.check("virtual address", || machine::address(args.address, Duration::ZERO));
    let address = args.address.filter(|_| usable);
    report.check("announcement", || capture::announcement(address, folder.path()));
    report.check("shared address", || farm::shared_address(address));
    report.check("resident memory", machine::resident);
    report.check("holes in images", || server::holes(folder.path()));
    report.check("whole disk", || server::whole_disk(folder.path()));
    directory::check(&mut report, folder.path(), args);
    report.check("clearing up", || Ok(folder.close().map(|()| "its folder is removed".into())?));
    Ok(report.end())
}
