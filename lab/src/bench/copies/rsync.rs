//! Times a copy by rsync over a virtual Ethernet link. The copy goes to an rsync daemon without
//! encryption, which is rsync's fastest mode.

use std::{
    fs,
    net::TcpStream,
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};

use super::cases::Figure;
use crate::{
    bench::interrupt,
    machines::{cable::Cable, directory::LaboratoryDirectory},
};

const PORT: u16 = 873;
const POLL: Duration = Duration::from_millis(5);

/// A child process that is killed when this value is dropped.
struct Started(Child);

impl Drop for Started {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Copies `from` to a new directory inside `within`. Returns the seconds until the copy is durable.
pub(super) fn copy(from: &Path, within: &Path, limit: Duration) -> Result<Figure> {
    let (to, cable) = (LaboratoryDirectory::swept_in(within, "bench")?, Cable::new()?);
    let settings = format!(
        "use chroot = no\nuid = 0\ngid = 0\nreverse lookup = no\nlog file = /dev/null\n\
         [copy]\npath = {}/copy\nread only = no\n",
        to.path().display()
    );
    fs::create_dir(to.path().join("copy"))?;
    fs::write(to.path().join("rsyncd.conf"), settings)?;
    let start = |end, command: &mut Command| {
        cable.at(end, || command.stdin(Stdio::null()).spawn()).map(Started).context("rsync")
    };
    let mut daemon = Command::new("rsync");
    daemon.args(["--daemon", "--no-detach", "--config"]).arg(to.path().join("rsyncd.conf"));
    let mut daemon = start(1, &mut daemon)?;
    while cable.at(0, || TcpStream::connect((Cable::address(1), PORT))).is_err() {
        ensure!(daemon.0.try_wait()?.is_none(), "rsync's daemon does not start");
        std::thread::sleep(POLL);
    }
    let mut client = Command::new("rsync");
    client.args(["-a", "--whole-file"]).arg(from.join("."));
    client.arg(format!("rsync://{}/copy", Cable::address(1)));
    let begun = Instant::now();
    let mut client = start(0, &mut client)?;
    let status = loop {
        interrupt::check()?;
        match client.0.try_wait()? {
            Some(status) => break status,
            None if begun.elapsed() > limit => return Ok(None),
            None => std::thread::sleep(POLL),
        }
    };
    ensure!(status.success(), "rsync failed: {status}");
    rustix::fs::syncfs(fs::File::open(to.path())?)?;
    Ok(Some(begun.elapsed().as_secs_f64()))
}
