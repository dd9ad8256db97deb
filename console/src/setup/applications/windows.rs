//! The applications that the set-up knows on Windows, with templates from `modules/windows`.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use havre_core::config::module::ServiceMode;
use havre_runtime::packages::archive::CONFIGURATION;

use super::{ADDRESS, DIRECTORY, KnownApplication, SERVICES, named_services, with_folders};
use crate::setup::{
    question::{AnswerKind, SetupValues},
    words,
};

/// Lists the files of a template. Shared scripts are taken from `common`, because a checkout on
/// Windows may have no symbolic links.
macro_rules! template {
    ($module:literal as $role:literal, own [$($own:literal),*], shared [$($shared:literal),*]) => {
        &[
            (CONFIGURATION, template!($module, "/conf/userconfig.xml")),
            (concat!("bin/start_", $role, ".cmd"), template!("common/start_services.cmd")),
            (concat!("bin/stop_", $role, ".cmd"), template!("common/stop_services.cmd")),
            ("bin/prestart.cmd", template!("common/prestart.cmd")),
            ("bin/check_services.cmd", template!("common/check_services.cmd")),
            $((concat!("bin/", $own), template!($module, "/bin/", $own)),)*
            $((concat!("bin/", $shared), template!("common/", $shared)),)*
        ]
    };
    ($($part:literal),*) => {
        include_str!(concat!("../../../../modules/windows/", $($part),*))
    };
}

const FOLDER: (&str, AnswerKind, &str) = (DIRECTORY, AnswerKind::Folder, "");

const ANY_SERVICE: KnownApplication = KnownApplication {
    key: "service",
    title: words::windows_service,
    about: words::about_windows_service,
    mode: ServiceMode::Mirror,
    template: template!("mirror" as "prim", own [], shared ["confcheck.cmd"]),
    questions: &[ADDRESS, SERVICES, ("FOLDERS", AnswerKind::Folders, "")],
    adapt: with_folders,
    find: || None,
    needs: named_services,
    check: |_| {},
};

const ANY_FARM: KnownApplication = KnownApplication {
    key: "farm",
    title: words::web_farm,
    about: words::about_balanced_farm,
    mode: ServiceMode::Farm,
    template: template!("farm" as "both", own [], shared ["confcheck.cmd"]),
    questions: &[SERVICES],
    adapt: |text, _| text,
    ..ANY_SERVICE
};

pub(super) const ON_WINDOWS: &[KnownApplication] = &[
    KnownApplication {
        key: "sqlserver",
        title: |_| "Microsoft SQL Server".to_owned(),
        about: words::about_database,
        template: template!(
            "sqlserver" as "prim", own ["check_answer.ps1", "confcheck.ps1"], shared ["common.ps1"]
        ),
        questions: &[ADDRESS, SERVICES, FOLDER],
        adapt: |text, _| text,
        find: || sql_server(&folder("ProgramFiles")?),
        ..ANY_SERVICE
    },
    KnownApplication {
        key: "postgresql",
        title: |_| "PostgreSQL".to_owned(),
        about: words::about_database,
        template: template!("postgresql" as "prim", own ["confcheck.ps1"], shared ["common.ps1"]),
        questions: &[ADDRESS, SERVICES, FOLDER, ("PORT", AnswerKind::Port, "5432")],
        adapt: |text, _| text,
        find: || postgresql(&folder("ProgramFiles")?),
        ..ANY_SERVICE
    },
    KnownApplication {
        key: "iis",
        title: |_| "IIS".to_owned(),
        template: template!(
            "iis" as "both", own ["check_answer.ps1", "confcheck.ps1"], shared ["common.ps1"]
        ),
        questions: &[(SERVICES.0, AnswerKind::Services, "W3SVC"), ("PORT", AnswerKind::Port, "80")],
        find: || {
            folder("SystemRoot")?.join("System32/inetsrv/w3wp.exe").exists().then(SetupValues::new)
        },
        ..ANY_FARM
    },
    ANY_FARM,
    ANY_SERVICE,
];

fn folder(variable: &str) -> Option<PathBuf> {
    env::var_os(variable).map(PathBuf::from)
}

/// Finds the latest SQL Server instance. The folder of an instance has a name like
/// `MSSQL16.SQLEXPRESS`.
fn sql_server(programs: &Path) -> Option<SetupValues> {
    latest(&programs.join("Microsoft SQL Server"), &["MSSQL", "DATA"], |name| {
        let (version, instance) = name.strip_prefix("MSSQL")?.split_once('.')?;
        let prefix = if instance == "MSSQLSERVER" { "" } else { "MSSQL$" };
        Some((version.parse().ok()?, format!("{prefix}{instance}")))
    })
}

fn postgresql(programs: &Path) -> Option<SetupValues> {
    latest(&programs.join("PostgreSQL"), &["data"], |version| {
        Some((version.parse().ok()?, format!("postgresql-x64-{version}")))
    })
}

/// Finds the latest installation in `top` that has a data folder. `read` takes the name of an
/// installation's folder, and returns the version and the service name.
fn latest(
    top: &Path,
    data: &[&str],
    read: fn(&str) -> Option<(u32, String)>,
) -> Option<SetupValues> {
    let found = fs::read_dir(top).ok()?.flatten().filter_map(|entry| {
        let data = entry.path().join(PathBuf::from_iter(data));
        read(entry.file_name().to_str()?).zip(data.is_dir().then_some(data))
    });
    let ((_, service), data) = found.max()?;
    Some([(SERVICES.0.into(), service), (DIRECTORY.into(), data.display().to_string())].into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_installation_with_data_is_suggested() {
        let programs = tempfile::tempdir().expect("a temporary directory");
        let service = |find: fn(&Path) -> Option<SetupValues>, added: &str| {
            fs::create_dir_all(programs.path().join(added)).expect("a new directory");
            find(programs.path()).expect("it is installed")["SERVICES"].clone()
        };
        let instance = |name| format!("Microsoft SQL Server/{name}/MSSQL/DATA");
        assert_eq!(service(sql_server, &instance("MSSQL15.MSSQLSERVER")), "MSSQLSERVER");
        assert_eq!(service(sql_server, &instance("MSSQL16.SHOP")), "MSSQL$SHOP");
        assert_eq!(service(postgresql, "PostgreSQL/16/data"), "postgresql-x64-16");
        assert_eq!(service(postgresql, "PostgreSQL/17/bin"), "postgresql-x64-16");
    }
}
