//! Converts an operation of the application into the changes that are sent to the secondary.
//!
//! The encoder *binds* each file before its first use: it makes the secondary open the file under
//! an id. The encoder also handles renames between a replicated path and an excluded path, which
//! the secondary sees as a removal or a creation.

use std::collections::{HashMap, HashSet};

use havre_core::replication::{
    record::{AttributeTarget, FileId, FileTime, Location, ReplicatedChange},
    source::RequestTicket,
};

use super::{
    bindings::{BoundFiles, CrossingCount, for_stream, global},
    crossing::{self, Crossing, crosses},
    directories::ReplicatedDirectories,
    links::LinkIndex,
    operation::{ApplicationFiles, FileOperation, FileReference},
};

/// Encodes operations, and tracks which files the secondary has open in the current stream.
#[derive(Debug, Default)]
pub struct ChangeEncoder {
    bound: BoundFiles,
    /// The files that were created without a name during this stream, outside the excluded
    /// directories.
    temporaries: HashSet<FileId>,
    /// For each operation in progress, the extra information to send with it. Most of it is
    /// collected before the operation is applied.
    prefixes: HashMap<RequestTicket, ShippedContext>,
}

#[derive(Debug, Default)]
struct ShippedContext {
    opens: Vec<ReplicatedChange>,
    /// The number of moves between replicated and excluded paths ([`CrossingCount`]) at the time
    /// when the change was submitted.
    names: CrossingCount,
    /// A replicated name of the file. It is set only if the application has reached the file
    /// through an excluded name, or through no known name.
    hidden_name: Option<Location>,
    /// The changes to send instead of the operation's own changes.
    instead: Option<Crossing>,
    /// A change of the modification time, which is sent after the operation's changes.
    times: Option<ReplicatedChange>,
    /// The file whose last name this change removes.
    orphan: Option<FileId>,
    /// Whether the change refers to a file that the target cannot have.
    impossible: bool,
}

/// The data to send for one operation.
#[derive(Debug)]
pub struct EncodedOperation {
    pub changes: Vec<u8>,
    /// If present, this replaces the operation's own payload.
    pub payload: Option<Vec<u8>>,
    /// Whether these changes are not enough to make the copies equal. If so, the stream must end
    /// and a resync must follow.
    pub needs_resync: bool,
}

impl ChangeEncoder {
    /// Records the locations of the files that an operation refers to. Call this before the
    /// operation is applied.
    pub fn before(
        &mut self,
        ticket: RequestTicket,
        operation: FileOperation<'_>,
        files: &mut dyn ApplicationFiles,
        links: &mut LinkIndex,
        places: &ReplicatedDirectories,
    ) {
        let mut prefix = ShippedContext { names: self.bound.names(), ..ShippedContext::default() };
        let (root, last) = (operation.root, operation.last_name_of);
        prefix.orphan = last.map(|id| global(root, id));
        // A file that was bound before it lost its name stays bound.
        let is_bound = |file: &FileReference| {
            file.location.is_none() && self.bound.contains(global(root, file.id))
        };
        let is_due = !operation.file.is_some_and(is_bound)
            && !operation.changes.iter().all(ReplicatedChange::is_barrier);
        let hidden = if is_due { links.hidden_name(places, files, operation) } else { Ok(None) };
        let is_unreadable = hidden.is_err();
        let excluded = |place: &Location| places.excludes_as(place, || false);
        prefix.hidden_name = hidden.unwrap_or_default();
        for id in operation
            .changes
            .iter()
            .flat_map(|change| change.ids().into_iter().flatten())
            .chain(last)
        {
            let name = global(root, id);
            if self.bound.contains(name) {
                continue;
            }
            let is_subject = operation.file.is_some_and(|it| it.id == id);
            let hidden = prefix.hidden_name.clone().filter(|_| is_subject);
            // The target does not bind files at excluded paths.
            let location = hidden.or_else(|| files.location(id).filter(|at| !excluded(at)));
            prefix
                .opens
                .extend(location.map(|location| ReplicatedChange::Open { id: name, location }));
        }
        for change in operation.changes {
            match change {
                ReplicatedChange::Temporary { directory, id, .. }
                    if !places.excludes_as(directory, || true) =>
                {
                    self.temporaries.insert(global(root, *id));
                }
                // The target may lack the file even if its id is bound, because the target does not
                // create files at excluded paths.
                ReplicatedChange::LinkOpen { id, .. } => {
                    let is_made = self.temporaries.contains(&global(root, *id));
                    prefix.impossible = !is_made && prefix.hidden_name.is_none();
                }
                _ => {}
            }
        }
        let arrives = |change: &ReplicatedChange| match change {
            ReplicatedChange::Link { from, to } => excluded(from) && !excluded(to),
            _ => false,
        };
        prefix.impossible |= operation.changes.iter().any(arrives) || is_unreadable;
        if !prefix.opens.is_empty()
            || prefix.orphan.is_some()
            || prefix.impossible
            || prefix.hidden_name.is_some()
        {
            self.prefixes.insert(ticket, prefix);
        }
    }

    /// Records the modification time that an applied operation gave to the file. The time must be
    /// sent with the operation, because no later change will carry it. Only a write under
    /// `write="back"` is followed by a separate change of the time.
    pub fn after(&mut self, ticket: RequestTicket, root: u8, id: FileId, modified: FileTime) {
        let target = AttributeTarget::Id(global(root, id));
        let times = ReplicatedChange::SetTimes { target, accessed: None, modified: Some(modified) };
        self.prefixes.entry(ticket).or_default().times = Some(times);
    }

    /// Works out which changes to send for a rename between a replicated path and an excluded path.
    /// Call this after the operation was applied.
    pub fn cross(
        &mut self,
        ticket: RequestTicket,
        changes: &[ReplicatedChange],
        places: &ReplicatedDirectories,
    ) {
        let renamed =
            |change: &&ReplicatedChange| matches!(change, ReplicatedChange::Rename { .. });
        let Some(rename) = changes.iter().find(renamed) else { return };
        if !crosses(places, rename) {
            return;
        }
        self.bound.names_crossed();
        let prefix = self.prefixes.entry(ticket).or_default();
        match crossing::of(places, rename) {
            Some(mut crossing) => {
                let others = changes.iter().filter(|change| !renamed(change));
                crossing.changes.extend(others.cloned());
                prefix.instead = Some(crossing);
            }
            None => prefix.impossible = true,
        }
    }

    /// Forgets an operation that changed nothing.
    pub fn forget(&mut self, ticket: RequestTicket) {
        self.prefixes.remove(&ticket);
    }

    /// Records that a file is no longer used.
    pub fn closed(&mut self, id: FileId) {
        self.bound.close(id);
        self.temporaries.remove(&id);
    }

    /// Forgets the current stream. The next stream starts with no bound files.
    pub fn discard(&mut self) {
        self.bound.clear();
        self.temporaries.clear();
        self.prefixes.clear();
    }

    /// Encodes the changes that an operation has made.
    pub fn encode(
        &mut self,
        ticket: RequestTicket,
        root: u8,
        changes: &[ReplicatedChange],
    ) -> EncodedOperation {
        let mut prefix = self.prefixes.remove(&ticket).unwrap_or_default();
        let crossing = prefix.instead.take();
        let own = if crossing.is_some() { &[] } else { changes };
        let mut changes = self.encode_bound(&prefix, root, own);
        crossing.iter().flat_map(|it| &it.changes).for_each(|change| change.encode(&mut changes));
        let payload = crossing.map(|crossing| crossing.payload);
        EncodedOperation { changes, payload, needs_resync: prefix.impossible }
    }

    /// Closes the files whose binding a crossing has outdated. No request may be in progress,
    /// because it could still rely on such a binding.
    pub(super) fn close_crossed(&mut self) {
        self.bound.close_crossed();
    }

    /// Encodes the changes that close the files that are no longer used.
    pub(super) fn encode_closed(&mut self, bytes: &mut Vec<u8>) {
        for id in self.bound.take_closing() {
            ReplicatedChange::Close { id }.encode(bytes);
        }
    }

    /// Encodes the changes of one operation, preceded by the changes that close and bind files.
    fn encode_bound(
        &mut self,
        prefix: &ShippedContext,
        root: u8,
        changes: &[ReplicatedChange],
    ) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(128);
        self.encode_closed(&mut bytes);
        for open in &prefix.opens {
            if let ReplicatedChange::Open { id, .. } = open {
                self.bound.bind(*id, prefix.names);
            }
            open.encode(&mut bytes);
        }
        for change in changes {
            let mut change = change.clone();
            for_stream(&mut change, root, prefix.hidden_name.as_ref());
            if let ReplicatedChange::Create { id, .. } | ReplicatedChange::Temporary { id, .. } =
                &change
            {
                self.bound.bind(*id, prefix.names);
                if matches!(change, ReplicatedChange::Temporary { .. }) {
                    self.bound.keep(*id);
                }
            }
            if let ReplicatedChange::LinkOpen { id, .. } = &change
                && self.temporaries.remove(id)
            {
                self.bound.named(*id);
            }
            for id in change.ids().into_iter().flatten() {
                self.bound.used(id);
            }
            change.encode(&mut bytes);
        }
        if let Some(times) = &prefix.times {
            times.encode(&mut bytes);
        }
        if let Some(orphan) = prefix.orphan {
            self.bound.keep(orphan);
        }
        bytes
    }
}
