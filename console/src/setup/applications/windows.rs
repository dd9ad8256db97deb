//! The applications that the set-up knows on Windows, with templates from `modules/windows`.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use havre_core::config::module::ServiceMode;
use havre_runtime::packages::archive::CONFIGURATION;

use super::{
    ADDRESS, ApplicationNeeds, DIRECTORY, KnownApplication, SERVICES, named_services, with_folders,
};
use crate::setup::{
    question::{AnswerKind, SetupValues},
    words,
};

/// Lists the files of a template. Shared scripts are taken from `common`, because a checkout on
/// Windows may have no symbolic links.
macro_rules! template {
    ($module:literal, own [$($own:literal),*]) => {
        &[
            (CONFIGURATION, template!($module, "/conf/userconfig.xml")),
            ("bin/common.ps1", template!("common/common.ps1")),
            $((concat!("bin/", $own), template!($module, "/bin/", $own)),)*
        ]
    };
    ($module:literal as $role:literal) => {
        template!($module as $role in ".cmd": "confcheck.cmd", "prestart.cmd")
    };
    ($module:literal as $role:literal, parts [$($part:literal),*] $(, $own:literal)*) => {
        template!($module as $role in ".ps1": "check_answer.ps1", "common.ps1", "confcheck.ps1",
            "fallback.ps1", "places.ps1", "postconfig.ps1", "prestart.ps1", "services.ps1",
            "settings.ps1", "strays.ps1", $($own,)* $(concat!("part_", $part, ".ps1")),*)
    };
    ($module:literal as $role:literal in $ending:literal: $($shared:expr),*) => {
        &[
            (CONFIGURATION, template!($module, "/conf/userconfig.xml")),
            (concat!("bin/start_", $role, $ending), template!("common/start_services", $ending)),
            (concat!("bin/stop_", $role, $ending), template!("common/stop_services", $ending)),
            ("bin/check_services.cmd", template!("common/check_services.cmd")),
            $((concat!("bin/", $shared), template!("common/", $shared)),)*
        ]
    };
    ($($part:expr),*) => {
        include_str!(concat!("../../../../modules/windows/", $($part),*))
    };
}

const FOLDER: (&str, AnswerKind, &str) = (DIRECTORY, AnswerKind::Folders, "");

const ANY_SERVICE: KnownApplication = KnownApplication {
    key: "service",
    title: words::windows_service,
    about: words::about_windows_service,
    mode: ServiceMode::Mirror,
    template: template!("mirror" as "prim"),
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
    template: template!("farm" as "both"),
    questions: &[SERVICES],
    adapt: |text, _| text,
    ..ANY_SERVICE
};

const SQL_SERVER: KnownApplication = KnownApplication {
    key: "sqlserver",
    title: |_| "Microsoft SQL Server".to_owned(),
    about: words::about_database,
    template: template!("sqlserver" as "prim", parts ["sqlserver"]),
    questions: &[ADDRESS, SERVICES, FOLDER],
    adapt: with_directories,
    find: || sql_server(&folder("ProgramFiles")?),
    ..ANY_SERVICE
};

/// The services of XProtect's management server, as in SafeKit's `milestone.safe`.
const XPROTECT: &str = "W3SVC,MSSQLSERVER,Milestone XProtect Management Server,Milestone XProtect \
                        Log Server,MilestoneEventServerService,Milestone XProtect Data Collector \
                        Server";

pub(super) const ON_WINDOWS: &[KnownApplication] = &[
    SQL_SERVER,
    KnownApplication {
        key: "postgresql",
        title: |_| "PostgreSQL".to_owned(),
        template: template!("postgresql" as "prim", parts ["postgresql"]),
        questions: &[ADDRESS, SERVICES, FOLDER, ("PORT", AnswerKind::Port, "5432")],
        find: || postgresql(&folder("ProgramFiles")?),
        ..SQL_SERVER
    },
    KnownApplication {
        key: "mariadb",
        title: |_| "MariaDB, MySQL".to_owned(),
        template: template!("mariadb" as "prim", parts ["mariadb"], "mariadb_account.ps1",
            "mariadb_files.ps1", "mariadb_tables.ps1"),
        find: || mariadb(&folder("ProgramFiles")?).or_else(|| mysql(&folder("ProgramData")?)),
        ..SQL_SERVER
    },
    KnownApplication {
        key: "firebird",
        title: |_| "Firebird".to_owned(),
        template: template!("firebird" as "prim", parts ["firebird"]),
        questions: &[ADDRESS, services("FirebirdServerDefaultInstance"), FOLDER],
        find: || folder("ProgramFiles")?.join("Firebird").exists().then(SetupValues::new),
        ..SQL_SERVER
    },
    KnownApplication {
        key: "oracle",
        title: |_| "Oracle Database".to_owned(),
        template: template!("oracle" as "prim", parts ["oracle"]),
        find: || None,
        ..SQL_SERVER
    },
    KnownApplication {
        key: "milestone",
        title: |_| "Milestone XProtect".to_owned(),
        about: words::about_video_server,
        template: template!("milestone" as "prim", parts ["iis", "milestone", "sqlserver"]),
        questions: &[ADDRESS, services(XPROTECT), FOLDER],
        find: || xprotect(&folder("ProgramFiles")?),
        ..SQL_SERVER
    },
    KnownApplication {
        key: "hanwha",
        title: |_| "Hanwha Wisenet SSM".to_owned(),
        about: words::about_video_server,
        template: template!("hanwha" as "prim", parts ["hanwha", "postgresql"]),
        find: || None,
        ..SQL_SERVER
    },
    KnownApplication {
        key: "hyperv",
        title: |_| "Hyper-V".to_owned(),
        about: words::about_guest,
        template: template!("hyperv", own ["check_guest.ps1", "confcheck.ps1", "guest.ps1",
            "prestart.ps1", "start_prim.ps1", "stop_prim.ps1"]),
        questions: &[("VM_NAME", AnswerKind::Guest, ""), FOLDER],
        find: || folder("SystemRoot")?.join("System32/vmms.exe").exists().then(SetupValues::new),
        needs: |_| ApplicationNeeds::default(),
        check: |checks| checks.warn(words::shut_guest_down(checks.language)),
        ..SQL_SERVER
    },
    KnownApplication {
        key: "iis",
        title: |_| "IIS".to_owned(),
        template: template!("iis" as "both", parts ["iis"]),
        questions: &[services("W3SVC"), ("PORT", AnswerKind::Port, "80")],
        find: || {
            folder("SystemRoot")?.join("System32/inetsrv/w3wp.exe").exists().then(SetupValues::new)
        },
        ..ANY_FARM
    },
    KnownApplication {
        key: "apache",
        title: |_| "Apache".to_owned(),
        template: template!("apache" as "both", parts ["apache"]),
        about: words::about_web_farm,
        questions: &[ADDRESS, services("Apache2.4"), ("PORT", AnswerKind::Port, "80")],
        ..ANY_FARM
    },
    ANY_FARM,
    ANY_SERVICE,
];

const fn services(usual: &'static str) -> (&'static str, AnswerKind, &'static str) {
    (SERVICES.0, SERVICES.1, usual)
}

/// Replaces the macro `DIRECTORY` if the answer names several folders. Each folder gets its own
/// `<replicated>`, and the variable `DIRECTORIES` lists them all for the scripts.
fn with_directories(text: String, values: &SetupValues) -> String {
    let (folders, sample) = (&values[DIRECTORY], "%DIRECTORY%");
    if !folders.contains(',') {
        return text;
    }
    let adapted = |line: &str| match line {
        _ if line.contains("<macro name=\"DIRECTORY\"") => String::new(),
        _ if line.contains("<replicated ") && line.contains(sample) => {
            folders.split(',').map(|folder| line.replace(sample, folder)).collect()
        }
        _ => line.replace(sample, &folders.replace(',', "|")),
    };
    text.split_inclusive('\n').map(adapted).collect()
}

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

fn mariadb(programs: &Path) -> Option<SetupValues> {
    latest(programs, &["data"], |name| {
        Some((series(name.strip_prefix("MariaDB ")?)?, "MariaDB".to_owned()))
    })
}

/// Suggests the folder above MySQL's data directory, because that folder also holds `my.ini`.
fn mysql(program_data: &Path) -> Option<SetupValues> {
    latest(&program_data.join("MySQL"), &[], |name| {
        let version = name.strip_prefix("MySQL Server ")?;
        Some((series(version)?, format!("MySQL{}", version.replace('.', ""))))
    })
}

/// Converts a release series such as `10.11` to a number that sorts in the same way.
fn series(version: &str) -> Option<u32> {
    let (major, minor) = version.split_once('.')?;
    Some(u32::from(major.parse::<u8>().ok()?) << 8 | u32::from(minor.parse::<u8>().ok()?))
}

fn xprotect(programs: &Path) -> Option<SetupValues> {
    programs.join("Milestone/XProtect Management Server").is_dir().then(|| {
        let mut values = sql_server(programs).unwrap_or_default();
        if let Some(services) = values.get_mut(SERVICES.0) {
            *services = XPROTECT.replace("MSSQLSERVER", services);
        }
        values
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
        let data = data.iter().fold(entry.path(), |path, name| path.join(name));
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
        assert_eq!(service(mariadb, "MariaDB 10.11/data"), "MariaDB");
        assert_eq!(service(mysql, "MySQL/MySQL Server 8.4"), "MySQL84");
        assert_eq!(service(mysql, "MySQL/MySQL Server 5.7"), "MySQL84");
        let services = service(xprotect, "Milestone/XProtect Management Server");
        assert!(services.starts_with("W3SVC,MSSQL$SHOP,Milestone XProtect Man"), "{services}");
    }

    #[test]
    fn every_shipped_module_is_offered() {
        let shipped =
            fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../modules/windows"));
        let shipped = shipped.expect("the source tree").flatten().map(|entry| entry.path());
        for folder in shipped.filter(|folder| folder.join(CONFIGURATION).exists()) {
            let is_it =
                |known: &KnownApplication| folder.ends_with(known.key.replace("service", "mirror"));
            assert!(ON_WINDOWS.iter().any(is_it), "{} needs a row", folder.display());
        }
    }

    #[test]
    fn every_mirror_replicates_several_folders_and_tells_its_scripts() {
        use havre_core::config::{cluster, module};
        let (file, both) = (Path::new("u.xml"), r"D:\my data,E:\logs");
        let nodes = "<cluster><lans><lan name='default'><node name='a' addr='192.0.2.1'/>\
            <node name='b' addr='192.0.2.2'/></lan></lans></cluster>";
        let cluster = cluster::parse(file, nodes).expect("it is correct").value;
        let values = [DIRECTORY, "FOLDERS"].map(|name| (name.to_owned(), both.to_owned())).into();
        for known in ON_WINDOWS.iter().filter(|known| known.mode == ServiceMode::Mirror) {
            let text = (known.adapt)(known.template[0].1.to_owned(), &values);
            let text =
                text.replace("VIRTUAL_IP_TO_BE_DEFINED", "192.0.2.9").replace("_TO_BE_DEFINED", "");
            let config = module::parse(file, &text, &cluster, &[].into()).expect(known.key).value;
            let folders = config.rfs.expect(known.key).directories;
            assert!(folders.iter().map(|it| it.dir.to_string_lossy()).take(2).eq(both.split(',')));
            for (name, value) in config.user.expect(known.key).variables {
                assert_eq!(
                    name == "DIRECTORIES",
                    value.contains(&both.replace(',', "|")),
                    "{name}"
                );
            }
        }
    }

    #[test]
    fn each_question_fills_a_macro_and_no_placeholder_is_left() {
        for known in ON_WINDOWS.iter().filter(|known| known.key != ANY_SERVICE.key) {
            let text = known.template[0].1;
            let macros = havre_runtime::packages::fill::macros(text);
            for (name, _, usual) in known.questions {
                let (_, value) = macros.iter().find(|(it, _)| it == name).expect(known.key);
                assert!(
                    usual.is_empty() || *usual == &text[value.clone()],
                    "{}: {name}",
                    known.key
                );
            }
            for (name, value) in macros {
                let is_asked = known.questions.iter().any(|question| question.0 == name);
                assert!(
                    is_asked || !text[value].contains("TO_BE_DEFINED"),
                    "{}: {name}",
                    known.key
                );
            }
        }
    }
}
