//! Checks the replicated folders, their owners, and the configuration files that are not
//! replicated.

use super::{RepairOffer, SetupChecks, SetupFinding, words};
use crate::{
    page::parts::Tone,
    settings::preflight::words::make_folder,
    setup::{
        repair::SetupRepair,
        survey::{FolderFacts, GROUPS, ServerSurvey, USERS},
    },
    words::Language,
};

/// The maximum number of differing lines that are quoted from each server.
const LINES_MAX: usize = 10;

impl<'a> SetupChecks<'a> {
    /// Returns each server that has the file, with the file's text.
    pub(in crate::setup) fn texts_of(&self, path: &str) -> Vec<(&'a str, &'a str)> {
        let all = self.surveys.iter();
        all.filter_map(|(node, it)| Some((node.as_str(), it.files.get(path)?.as_str()))).collect()
    }

    pub(super) fn folder(&mut self, path: &str) {
        let (l, surveys) = (self.language, self.surveys);
        if let Some(nodes) = self.those(|survey| !survey.folders.contains_key(path)) {
            let repair = SetupRepair::MakeFolder(path.to_owned());
            self.report(Tone::Bad, words::no_folder(l, path, nodes.join(", ")));
            return self.offer(RepairOffer::on_each(&nodes, make_folder(l), &repair));
        }
        if path.starts_with("/etc/") || path.starts_with("/usr/") {
            self.warn(words::belongs_to_packages(l, path));
        }
        // A lack of space is only a warning, because the user may choose to keep the smaller copy.
        match surveys.iter().find_map(|(_, it)| lacks_room(l, path, &it.folders[path], surveys)) {
            Some(sentence) => self.warn(sentence),
            None => self.report(Tone::Ok, words::has_room(l, path)),
        }
        if let Some(sentence) = self.other_number(path, USERS, |[user, _]| user) {
            self.report(Tone::Bad, sentence);
        } else if let Some(sentence) = self.other_number(path, GROUPS, |[_, group]| group) {
            self.warn(sentence);
        } else if cfg!(unix) {
            self.report(Tone::Ok, words::same_owner(l, path));
        }
    }

    /// Checks that the owner of `path` has the same numeric ID on every server, because ownership
    /// is replicated by ID. `list` is the file that defines the IDs (`/etc/passwd` or
    /// `/etc/group`). Returns the problem, if any.
    fn other_number(&self, path: &str, list: &str, part: fn([u32; 2]) -> u32) -> Option<String> {
        self.surveys.iter().find_map(|(node, survey)| {
            let number = part(survey.folders[path].owner?);
            let owner = accounts(survey, list).find(|(_, its)| *its == number)?;
            let others = self.those(|other| !accounts(other, list).any(|one| one == owner))?;
            let (l, others) = (self.language, others.join(", "));
            Some(words::other_owner(l, owner.0, number, list, node, others))
        })
    }

    pub(super) fn equal_file(&mut self, path: &str) {
        if !self.is_everywhere(path, |survey| survey.files.contains_key(path)) {
            return;
        }
        let (l, texts) = (self.language, self.texts_of(path));
        let normalised: Vec<_> = texts.iter().map(|(_, text)| meaningful_lines(text)).collect();
        if normalised.windows(2).all(|pair| pair[0] == pair[1]) {
            return self.report(Tone::Ok, words::file_equal(l, path));
        }
        let (mut lines, mut offers) = (Vec::new(), Vec::new());
        for (&(node, text), own) in texts.iter().zip(&normalised) {
            let only =
                own.iter().filter(|line| normalised.iter().any(|other| !other.contains(line)));
            lines.extend(only.take(LINES_MAX).map(|line| format!("{node}: {line}")));
            let others: Vec<_> = texts.iter().map(|one| one.0).filter(|one| *one != node).collect();
            let repair = SetupRepair::ReplaceFile { path: path.to_owned(), text: text.to_owned() };
            offers.push(RepairOffer {
                command: format!("scp {node}:{path} {path}"),
                ..RepairOffer::on_each(&others, words::use_file_of(l, node), &repair)
            });
        }
        let sentence = words::file_differs(l, path);
        self.findings.push(SetupFinding { tone: Tone::Warn, sentence, lines, offers });
    }
}

/// Returns a message if a server lacks the free space to replace its own copy with `data`.
pub(in crate::setup) fn lacks_room(
    l: Language,
    path: &str,
    data: &FolderFacts,
    surveys: &[(String, ServerSurvey)],
) -> Option<String> {
    surveys.iter().find_map(|(node, survey)| {
        let own = survey.folders.get(path)?;
        let lacking = data.bytes.saturating_sub(own.bytes).saturating_sub(own.free_bytes);
        (lacking > 0).then(|| words::no_room(l, node, l.bytes(lacking), path))
    })
}

/// Returns the names and IDs in `/etc/passwd` or `/etc/group`.
fn accounts<'a>(survey: &'a ServerSurvey, list: &str) -> impl Iterator<Item = (&'a str, u32)> {
    survey.files.get(list).map_or("", String::as_str).lines().filter_map(|line| {
        let mut fields = line.split(':');
        Some((fields.next()?, fields.nth(1)?.parse().ok()?))
    })
}

/// Returns the lines of a text in normalised form. Comments and empty lines are removed, and words
/// are separated by single spaces.
pub(in crate::setup) fn meaningful_lines(text: &str) -> Vec<String> {
    let lines = text.lines().filter_map(|line| line.split('#').next());
    let lines = lines.map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
    lines.filter(|line| !line.is_empty()).collect()
}
