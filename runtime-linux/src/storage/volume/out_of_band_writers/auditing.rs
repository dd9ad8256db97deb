//! Runs the [`TimestampAudit`] on a separate thread, because its walks may take long.

use std::{
    ffi::OsString,
    io,
    os::unix::ffi::OsStringExt as _,
    sync::{
        Arc,
        mpsc::{Receiver, TryRecvError, channel},
    },
};

use super::{FileAt, ForeignWriterSearch, ObservedWrites};
use crate::storage::volume::watch::{TimestampAudit, is_in_container};

impl ForeignWriterSearch {
    /// Starts the audit if it is needed and possible.
    pub(super) fn begin_audit(&mut self) {
        let explain = |error: &_| tracing::warn!(%error, "cannot look for writes by the host");
        let is_needed = is_in_container() && self.names.is_some();
        self.audit = is_needed.then(|| self.spawn_audit().inspect_err(explain).ok()).flatten();
    }

    fn spawn_audit(&self) -> io::Result<Receiver<FileAt>> {
        let audit = TimestampAudit::new(&self.places, self.serves)?;
        let (halt, (found, files)) = (Arc::clone(&self.halt), channel());
        std::thread::Builder::new().name("havre-audit".into()).spawn(move || {
            // A send fails only if the detection thread has exited.
            let send = |file: FileAt| drop(found.send(file));
            audit.run(&halt, |at| send((at.root.into(), OsString::from_vec(at.path).into())))
        })?;
        Ok(files)
    }

    /// Adds the writes that the audit has found. Restarts an audit that has lost events.
    pub(super) fn audited(&mut self, writes: &mut ObservedWrites) {
        while let Some(audit) = &self.audit {
            match audit.try_recv() {
                Ok(file) => {
                    writes.files.insert(file);
                    writes.by.insert(0);
                }
                Err(TryRecvError::Disconnected) if !self.halt.is_halted() => {
                    return self.begin_audit();
                }
                Err(_) => return,
            }
        }
    }
}
