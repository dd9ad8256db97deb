//! The applications that the set-up knows. Each has a row in [`APPLICATIONS`], and a template from
//! `modules/` that is compiled into the program.

mod postgresql;
mod windows;

use std::path::{Path, PathBuf};

use havre_core::config::module::ServiceMode;
use havre_runtime::{
    packages::{
        archive::{CONFIGURATION, Package, PackedFile},
        fill::repeated,
    },
    system::host::either,
};

use super::{
    checks::SetupChecks,
    question::{AnswerKind, SetupQuestion, SetupValues},
    words,
};
use crate::words::Language;

pub struct KnownApplication {
    /// The application's name on the command line, which is also the default name of its module.
    pub key: &'static str,
    pub(super) title: fn(Language) -> String,
    pub about: fn(Language) -> String,
    pub(super) mode: ServiceMode,
    /// The path and text of each file of the template.
    template: &'static [(&'static str, &'static str)],
    /// The name, kind and default answer of each question. In the template, the answer becomes the
    /// value of the macro that has the question's name.
    questions: &'static [(&'static str, AnswerKind, &'static str)],
    /// Makes the changes to the configuration that a macro cannot express.
    pub(super) adapt: fn(String, &SetupValues) -> String,
    /// Returns suggested answers if the application is installed on this machine. It blocks.
    pub(super) find: fn() -> Option<SetupValues>,
    pub(super) needs: fn(&SetupValues) -> ApplicationNeeds,
    /// Runs further checks, in addition to those derived from `needs`.
    pub(super) check: fn(&mut SetupChecks<'_>),
}

/// What an application needs on each server, besides its module's folders and addresses.
#[derive(Debug, Default)]
pub(super) struct ApplicationNeeds {
    /// The application's program, and the option that prints its version.
    pub(super) program: Option<(String, &'static str)>,
    pub(super) services: Vec<(String, ServicePart)>,
    /// Configuration files that are not replicated, but should be identical on all servers.
    pub(super) files: Vec<String>,
    /// Counts the user-created databases in the application's folder.
    pub(super) databases: Option<fn(&Path) -> Option<usize>>,
}

/// How a system service relates to a module. None of these services may start at boot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ServicePart {
    /// The module starts and stops the service.
    Used,
    /// The module bypasses the service and runs the program directly. The module also stops any
    /// part of the service that would conflict with that program.
    Replaced,
    /// The service uses the module's port, so the set-up stops it.
    InTheWay,
}

/// Lists the files of a template: those that every module has, and the named scripts.
macro_rules! template {
    (services of $module:literal) => {
        template!($module: "application.sh", "check_services", "start_prim", "stop_prim")
    };
    (database $module:literal $(, $own:literal)*) => {
        template!($module: "application.sh", "check_services", "postconfig", "settings.sh",
            "approve_start", "fallback.sh", "gate.sh", "links.sh", "places.sh",
            "start_prim", "stop_prim" $(, $own)*)
    };
    ($module:literal: $($script:literal),*) => {
        template!($module =>
            "common.sh", "confcheck", "confcheck.sh", "prestart", "services.sh", $($script),*)
    };
    ($module:literal => $($script:literal),*) => {
        &[
            (CONFIGURATION, template!($module, "conf/userconfig.xml")),
            $((concat!("bin/", $script), template!($module, concat!("bin/", $script))),)*
        ]
    };
    ($module:literal, $file:expr) => {
        include_str!(concat!("../../../modules/", $module, "/", $file))
    };
}

const ADDRESS: (&str, AnswerKind, &str) = ("VIRTUAL_IP", AnswerKind::Address, "");
const SERVICES: (&str, AnswerKind, &str) = ("SERVICES", AnswerKind::Services, "");
const DIRECTORY: &str = "DIRECTORY";
const UNITS: [&str; 3] = ["/etc/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system"];
const NGINX: &str = "/usr/sbin/nginx";

pub static APPLICATIONS: &[KnownApplication] = either(ON_LINUX, windows::ON_WINDOWS);

const ON_LINUX: &[KnownApplication] = &[
    KnownApplication {
        key: "postgresql",
        title: |_| "PostgreSQL".to_owned(),
        about: words::about_database,
        mode: ServiceMode::Mirror,
        template: template!(
            "postgresql": "carry.sh", "check_answer", "clients.sh", "durability.sh", "edits.sh",
            "fallback.sh", "integrity.sh", "links.sh", "postgresql.sh", "start_prim", "stop_prim",
            "tls.sh"
        ),
        questions: &[
            ADDRESS,
            ("PGDATA", AnswerKind::Folder, ""),
            ("VERSION", AnswerKind::Version, ""),
            ("PGPORT", AnswerKind::Port, "5432"),
        ],
        adapt: |text, _| text,
        find: postgresql::find,
        needs: postgresql::needs,
        check: postgresql::check,
    },
    KnownApplication {
        key: "mariadb",
        title: |_| "MariaDB, MySQL".to_owned(),
        about: words::about_database,
        mode: ServiceMode::Mirror,
        template: template!(
            database "mariadb", "carry.sh", "edits.sh", "folders.sh", "integrity.sh", "logins.sh",
            "tables.sh", "tls.sh"
        ),
        questions: &[ADDRESS, SERVICES, (DIRECTORY, AnswerKind::Folder, "/var/lib/mysql")],
        adapt: |text, _| text,
        find: || first_service(&["mariadb", "mysql", "mysqld"]),
        needs: named_services,
        check: |_| {},
    },
    KnownApplication {
        key: "redis",
        title: |_| "Redis, Valkey".to_owned(),
        about: words::about_database,
        mode: ServiceMode::Mirror,
        template: template!(database "redis", "carry.sh", "edits.sh", "persistence.sh", "tls.sh"),
        questions: &[ADDRESS, SERVICES, (DIRECTORY, AnswerKind::Folder, "/var/lib/redis")],
        adapt: |text, _| text,
        find: || first_service(&["redis-server", "redis"]).or_else(valkey),
        needs: named_services,
        check: |_| {},
    },
    KnownApplication {
        key: "firebird",
        title: |_| "Firebird".to_owned(),
        about: words::about_database,
        mode: ServiceMode::Mirror,
        template: template!(database "firebird"),
        questions: &[ADDRESS, SERVICES, (DIRECTORY, AnswerKind::Folder, "/var/lib/firebird")],
        adapt: |text, _| text,
        find: || first_service(&["firebird4.0", "firebird3.0", "firebird"]),
        needs: named_services,
        check: |_| {},
    },
    KnownApplication {
        key: "samba",
        title: |_| "Samba".to_owned(),
        about: words::about_file_server,
        mode: ServiceMode::Mirror,
        template: template!(services of "samba"),
        questions: &[ADDRESS, SERVICES, (DIRECTORY, AnswerKind::Folder, "/srv/samba")],
        adapt: |text, _| text,
        find: samba,
        needs: samba_needs,
        check: |_| {},
    },
    KnownApplication {
        key: "nginx",
        title: words::web_site,
        about: words::about_web_site,
        mode: ServiceMode::Mirror,
        template: template!(
            "nginx": "check_answer", "fallback.sh", "links.sh", "nginx.sh", "start_prim",
            "stop_prim"
        ),
        questions: &[
            ADDRESS,
            ("SITE", AnswerKind::Folder, "/var/www/html"),
            ("PORT", AnswerKind::Port, "80"),
        ],
        adapt: |text, _| text,
        find: || Path::new(NGINX).exists().then(SetupValues::new),
        needs: |_| ApplicationNeeds {
            program: Some((NGINX.to_owned(), "-v")),
            services: vec![("nginx".to_owned(), ServicePart::InTheWay)],
            ..ApplicationNeeds::default()
        },
        check: |checks| checks.warn(words::own_nginx_settings(checks.language)),
    },
    KnownApplication {
        key: "farm",
        title: words::web_farm,
        about: words::about_web_farm,
        mode: ServiceMode::Farm,
        template: template!("farm": "check_services", "start_both", "stop_both"),
        questions: &[ADDRESS, SERVICES, ("PORTS", AnswerKind::Ports, "80,443")],
        adapt: |text, values| repeated(&text, "<rule ", "80", &values["PORTS"]),
        find: web_server,
        needs: named_services,
        check: |_| {},
    },
    KnownApplication {
        key: "service",
        title: words::any_service,
        about: words::about_any_service,
        mode: ServiceMode::Mirror,
        template: template!("mirror": "check_services", "start_prim", "stop_prim"),
        questions: &[ADDRESS, SERVICES, ("FOLDERS", AnswerKind::Folders, "")],
        adapt: with_folders,
        find: || None,
        needs: named_services,
        check: |_| {},
    },
];

impl KnownApplication {
    pub fn named(key: &str) -> Option<&'static Self> {
        APPLICATIONS.iter().find(|application| application.key == key)
    }

    pub(super) fn package(&self) -> Package {
        let files = self.template.iter().map(|&(path, text)| {
            (path.to_owned(), PackedFile { bytes: text.into(), executable: text.starts_with("#!") })
        });
        Package { files: files.collect(), notices: Vec::new() }
    }

    pub(super) fn questions(&self) -> Vec<SetupQuestion> {
        let all = self.questions.iter();
        all.map(|&(name, kind, usual)| SetupQuestion::new(name, kind, usual)).collect()
    }
}

fn with_folders(text: String, values: &SetupValues) -> String {
    let lines = text.split_inclusive('\n');
    let text: String = lines.filter(|line| !line.contains("\"DIRECTORY\"")).collect();
    repeated(&text, "<replicated ", "%DIRECTORY%", &values["FOLDERS"])
}

fn web_server() -> Option<SetupValues> {
    let mut servers = ["nginx", "apache2", "httpd"].into_iter();
    let server = servers.find(|name| Path::new("/usr/sbin").join(name).exists())?;
    Some([(SERVICES.0.to_owned(), server.to_owned())].into())
}

/// Finds the first of these services that is installed, and suggests it as the answer to the
/// question `SERVICES`. Symbolic links are skipped, because they are aliases.
fn first_service(names: &[&str]) -> Option<SetupValues> {
    let is_unit = |file: PathBuf| file.is_file() && !file.is_symlink();
    let is_here = |name| UNITS.iter().any(|at| is_unit(format!("{at}/{name}.service").into()));
    let name = names.iter().copied().find(|&name| is_here(name))?;
    Some([(SERVICES.0.to_owned(), name.to_owned())].into())
}

fn valkey() -> Option<SetupValues> {
    let mut values = first_service(&["valkey-server", "valkey"])?;
    values.insert(DIRECTORY.to_owned(), "/var/lib/valkey".to_owned());
    Some(values)
}

/// Suggests the Samba services. On Debian, these include the name service `nmbd`, because it shares
/// its state with `smbd`.
fn samba() -> Option<SetupValues> {
    let debian = |_| [(SERVICES.0.to_owned(), "smbd,nmbd".to_owned())].into();
    first_service(&["smbd"]).map(debian).or_else(|| first_service(&["smb"]))
}

fn samba_needs(values: &SetupValues) -> ApplicationNeeds {
    ApplicationNeeds { files: vec!["/etc/samba/smb.conf".to_owned()], ..named_services(values) }
}

fn named_services(values: &SetupValues) -> ApplicationNeeds {
    let services = values[SERVICES.0].split(',').map(|name| (name.to_owned(), ServicePart::Used));
    ApplicationNeeds { services: services.collect(), ..ApplicationNeeds::default() }
}

/// Returns the generic module that runs arbitrary services in this mode.
pub fn generic_module(mode: ServiceMode) -> Option<Package> {
    let key = if mode == ServiceMode::Farm { "farm" } else { "service" };
    KnownApplication::named(key).map(KnownApplication::package)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_template_has_all_files_of_its_module() {
        let modules = Path::new(env!("CARGO_MANIFEST_DIR")).join("../modules");
        let linux = ON_LINUX.iter().map(|known| (modules.clone(), known));
        let windows = windows::ON_WINDOWS.iter().map(|known| (modules.join("windows"), known));
        for (modules, application) in linux.chain(windows) {
            let folder = modules.join(application.key.replace("service", "mirror"));
            let mut files = Package::of_folder(&folder).expect("a module").files;
            files.retain(|path, _| path != "README.md" && !path.starts_with("try/"));
            assert!(files.keys().eq(application.package().files.keys()), "{}", application.key);
        }
    }
}
