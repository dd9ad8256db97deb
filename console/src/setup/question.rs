//! The questions of the set-up, and the validation of the answers.
//!
//! Answers end up in XML, in patterns and in scripts that run as root. An answer for a built-in
//! template therefore must not contain any character that has a special meaning in these places.

use std::{collections::BTreeMap, net::IpAddr, num::NonZeroU16, path::Path};

use havre_runtime::system::host::either;

use super::{SetupResult, blanks::BlankSetting, words};
use crate::{settings::preflight::resources::is_system_folder, words::Language};

const ANSWER_BYTES_MAX: usize = 1_024;
const WINDOWS_FOLDERS: [&str; 5] =
    ["program files", "program files (x86)", "programdata", "users", "windows"];

/// Answers by the names of their questions.
pub(super) type SetupValues = BTreeMap<String, String>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AnswerKind {
    Address,
    Folder,
    Folders,
    Port,
    Ports,
    Services,
    Version,
    /// The name of a virtual machine.
    Guest,
    /// Whether a failover may lose acknowledged writes: `yes` or `no`.
    Loss,
    /// A value of an imported package. Only the package's author knows its meaning.
    Text,
}

#[derive(Debug, Clone)]
pub struct SetupQuestion {
    pub name: String,
    pub(super) kind: AnswerKind,
    /// The default answer, which may be empty.
    pub(super) usual: String,
    /// Whether the default answer is nearly always right, so that the terminal does not ask.
    pub is_optional: bool,
    /// For an imported package: the setting that the answer fills.
    pub(super) setting: Option<BlankSetting>,
    /// For an imported package: the author's explanation.
    pub comment: Option<String>,
}

impl SetupQuestion {
    pub(super) fn new(name: &str, kind: AnswerKind, usual: &str) -> Self {
        let (name, usual, is_optional) = (name.into(), usual.into(), kind == AnswerKind::Loss);
        Self { name, kind, usual, is_optional, setting: None, comment: None }
    }

    pub(super) fn is_address(&self) -> bool {
        self.kind == AnswerKind::Address || self.setting.as_ref().is_some_and(|it| it.is_address())
    }

    pub fn label(&self, l: Language) -> String {
        match self.kind {
            AnswerKind::Address => words::address(l),
            AnswerKind::Folder => words::folder(l),
            AnswerKind::Folders => words::folders(l),
            AnswerKind::Port => words::port(l),
            AnswerKind::Ports => words::ports(l),
            AnswerKind::Services => words::services(l),
            AnswerKind::Version => words::version(l),
            AnswerKind::Guest => words::guest(l),
            AnswerKind::Loss => words::loss(l),
            AnswerKind::Text => self.setting.as_ref().map_or(self.name.clone(), |it| it.label(l)),
        }
    }

    /// Describes what a valid answer looks like.
    pub(super) fn help(&self, l: Language) -> String {
        match self.kind {
            AnswerKind::Address => words::address_help(l),
            AnswerKind::Folder | AnswerKind::Folders => words::folder_help(l),
            AnswerKind::Port | AnswerKind::Ports => words::port_help(l),
            AnswerKind::Services => words::services_help(l),
            AnswerKind::Version => words::version_help(l),
            AnswerKind::Guest => words::guest_help(l),
            AnswerKind::Loss => words::loss_help(l),
            AnswerKind::Text if self.is_address() => words::address_help(l),
            AnswerKind::Text => match self.setting.as_ref().filter(|it| !it.is_variable()) {
                Some(setting) => setting.about.replace('`', ""),
                None => words::text_help(l),
            },
        }
    }

    /// Validates an answer, and returns it in the form that is written into the module.
    pub fn take(&self, l: Language, typed: &str) -> SetupResult<String> {
        let refusal = || words::bad_answer(l, self.label(l), typed, self.help(l)).into();
        self.kind.read(typed).ok_or_else(refusal)
    }
}

impl AnswerKind {
    pub(super) fn read(self, typed: &str) -> Option<String> {
        if typed.len() > ANSWER_BYTES_MAX || typed.contains(char::is_control) {
            return None;
        }
        let each = |one: fn(&str) -> Option<String>| {
            let all: Option<Vec<_>> = typed.split(',').map(|part| one(part.trim())).collect();
            all.map(|all| all.join(","))
        };
        match self {
            Self::Address => typed.trim().parse().ok().map(|address: IpAddr| address.to_string()),
            Self::Folder => folder(typed.trim()),
            Self::Folders => each(folder),
            Self::Port | Self::Version => number(typed.trim()),
            Self::Ports => each(number),
            Self::Services => each(service),
            Self::Guest => is_plain(typed.trim(), "._- ()").then(|| typed.trim().to_owned()),
            Self::Loss => ["yes", "no"].contains(&typed.trim()).then(|| typed.trim().to_owned()),
            Self::Text => Some(typed.to_owned()),
        }
    }
}

fn is_plain(text: &str, allowed: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || allowed.contains(c))
}

fn number(text: &str) -> Option<String> {
    text.parse().ok().map(|number: NonZeroU16| number.to_string())
}

fn service(text: &str) -> Option<String> {
    (is_plain(text, either("._-@:", "._-$ ()")) && !text.starts_with('-')).then(|| text.to_owned())
}

fn folder(text: &str) -> Option<String> {
    if cfg!(windows) { windows_folder(text) } else { linux_folder(text) }
}

fn windows_folder(text: &str) -> Option<String> {
    // Windows Explorer copies a path with quotes around it.
    let path = text.trim_matches('"').replace('/', "\\");
    let path = path.trim_end_matches('\\');
    let inner =
        path.strip_prefix(|drive: char| drive.is_ascii_alphabetic())?.strip_prefix(":\\")?;
    let inner = inner.to_lowercase();
    let plain =
        inner.split('\\').all(|name| is_plain(name, "._- ()") && !name.ends_with(['.', ' ']));
    let is_own = WINDOWS_FOLDERS.contains(&inner.as_str()) || inner.starts_with("windows\\");
    (plain && !is_own).then(|| path.to_owned())
}

fn linux_folder(text: &str) -> Option<String> {
    let path = text.trim_end_matches('/');
    let mut names = path.strip_prefix('/')?.split('/');
    let plain = names.all(|name| is_plain(name, "._-") && ![".", ".."].contains(&name));
    let is_own = is_system_folder(Path::new(path));
    (plain && !is_own).then(|| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::AnswerKind::*;

    #[test]
    fn a_windows_folder_may_contain_spaces_but_must_not_be_a_system_folder() {
        let read = super::windows_folder;
        assert_eq!(read(r#""C:\Program Files/a.b\""#).as_deref(), Some(r"C:\Program Files\a.b"));
        for path in ["/srv", "C:/", "C:a", "c:/USERS", "C:/Windows/a", "C:/a/..", "C:/%A%", "C:/&"]
        {
            assert_eq!(read(path), None, "{path}");
        }
    }

    #[test]
    fn folders_of_the_system_are_refused_but_those_of_an_application_are_not() {
        for path in ["/var/lib/dpkg/info", "/etc/ssh", "/usr/share/", "/proc/sys", "/dev/shm"] {
            assert_eq!(super::linux_folder(path), None, "{path}");
        }
        for path in ["/etc/nginx", "/usr/share/nginx/html", "/development", "/var/lib/redis"] {
            assert_eq!(super::linux_folder(path).as_deref(), Some(path));
        }
    }

    #[cfg(unix)]
    #[test]
    fn answers_are_normalised() {
        assert_eq!(Folders.read(" /srv/a/ , /srv/é").as_deref(), Some("/srv/a,/srv/é"));
        assert_eq!(Services.read("a@1, b.service").as_deref(), Some("a@1,b.service"));
        assert_eq!(Ports.read("80, 0443").as_deref(), Some("80,443"));
    }

    #[cfg(unix)]
    #[test]
    fn characters_that_a_script_or_xml_would_interpret_are_refused() {
        for sign in [" b", "\"", "'", "$(id)", "`", ";", "%SAFE%", "<", "&", "\n", "*", "\\", ","] {
            assert_eq!(Folders.read(&format!("/srv/a{sign}")), None, "{sign}");
            assert_eq!(Services.read(&format!("a{sign}")), None, "{sign}");
        }
        assert_eq!(Services.read("--now"), None);
    }

    #[test]
    fn system_folders_are_refused() {
        for path in ["", "/", "/etc/", "//etc", "/srv/../etc", "/var/lib", "/usr", "srv"] {
            assert_eq!(Folder.read(path), None, "{path}");
        }
    }
}
