//! PostgreSQL as the application of a demo or a test. This file provides the scripts of
//! `modules/postgresql`, a new database with data checksums, and a client that inserts one row per
//! transaction.

mod client;

use std::{
    io::Write,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use client::PostgreSqlClient;
use havre_core::{effect::ModuleCommand, status::State};

use super::{PORT, workload::ApplicationConnector};
use crate::machines::pair::LaboratoryPair;

/// Where Debian keeps one directory per version.
const VERSIONS: &str = "/usr/lib/postgresql";
/// The name of both the system user and the database user.
pub(crate) const OWNER: &str = "postgres";
/// How long the service may take to stop.
const STOP_LIMIT: Duration = Duration::from_secs(60);

const COMMON: &str = include_str!("../../../modules/common/common.sh");
const SERVICES: &str = include_str!("../../../modules/common/services.sh");
const LINKS: &str = include_str!("../../../modules/common/links.sh");
const FALLBACK: &str = include_str!("../../../modules/common/fallback.sh");
const CARRY: &str = include_str!("../../../modules/common/carry.sh");
const TLS: &str = include_str!("../../../modules/common/tls.sh");
const EDITS: &str = include_str!("../../../modules/common/edits.sh");
const CLIENTS: &str = include_str!("../../../modules/postgresql/bin/clients.sh");
const DURABILITY: &str = include_str!("../../../modules/postgresql/bin/durability.sh");
const INTEGRITY: &str = include_str!("../../../modules/postgresql/bin/integrity.sh");
const FUNCTIONS: &str = include_str!("../../../modules/postgresql/bin/postgresql.sh");
const PRESTART: &str = include_str!("../../../modules/postgresql/bin/prestart");
const START: &str = include_str!("../../../modules/postgresql/bin/start_prim");
const STOP: &str = include_str!("../../../modules/postgresql/bin/stop_prim");

/// An installed PostgreSQL.
#[derive(Debug, Clone)]
pub struct PostgreSql {
    bin: PathBuf,
}

impl PostgreSql {
    /// Finds the newest PostgreSQL that is installed in Debian's layout. Returns `None` if there is
    /// none, or if its system user does not exist.
    pub fn installed() -> Option<Self> {
        let passwords = std::fs::read_to_string("/etc/passwd").ok()?;
        if !passwords.lines().any(|line| line.split(':').next() == Some(OWNER)) {
            return None;
        }
        let versions = std::fs::read_dir(VERSIONS).ok()?.flatten().map(|entry| entry.path());
        let complete = |bin: &PathBuf| {
            ["initdb", "pg_ctl", "postgres", "pg_checksums", "pg_amcheck"]
                .iter()
                .all(|name| bin.join(name).is_file())
        };
        let number = |bin: &PathBuf| {
            let version = bin.parent().and_then(Path::file_name).and_then(|v| v.to_str());
            version.and_then(|v| v.parse::<u32>().ok())
        };
        let bin = versions.map(|v| v.join("bin")).filter(complete).max_by_key(number)?;
        Some(Self { bin })
    }

    /// Returns the directory that holds PostgreSQL's programs.
    pub fn bin(&self) -> &Path {
        &self.bin
    }

    /// Returns the module's `<var>` values for a database under the replicated directory
    /// `replicated`.
    pub fn variables(&self, replicated: &Path) -> Vec<(String, String)> {
        vec![
            ("PGDATA".to_owned(), data_in(replicated).display().to_string()),
            ("PGBIN".to_owned(), self.bin.display().to_string()),
            ("PGPORT".to_owned(), PORT.to_string()),
        ]
    }

    /// Returns the scripts of `modules/postgresql`. Both nodes share this machine's files, so each
    /// network namespace gets a separate directory for sockets and logs under `directory`.
    pub fn scripts(&self, directory: &Path) -> Vec<(String, String)> {
        let places = format!(
            "PGSOCKETS={}/run-$(readlink /proc/self/ns/net | tr -dc 0-9)\n\
             PGLOG=$PGSOCKETS/server.log\n",
            directory.display()
        );
        let scripts = [
            ("common.sh", COMMON.to_owned()),
            ("services.sh", SERVICES.to_owned()),
            ("links.sh", LINKS.to_owned()),
            ("fallback.sh", FALLBACK.to_owned()),
            ("carry.sh", CARRY.to_owned()),
            ("tls.sh", TLS.to_owned()),
            ("edits.sh", EDITS.to_owned()),
            ("clients.sh", CLIENTS.to_owned()),
            ("durability.sh", DURABILITY.to_owned()),
            ("integrity.sh", INTEGRITY.to_owned()),
            ("postgresql.sh", format!("{places}{FUNCTIONS}")),
            ("prestart", PRESTART.to_owned()),
            ("start_prim", START.to_owned()),
            ("stop_prim", STOP.to_owned()),
        ];
        scripts.map(|(name, text)| (name.to_owned(), text)).to_vec()
    }

    /// Creates a database with data checksums and an empty table in a node's directory `disk`.
    ///
    /// # Errors
    /// Fails with PostgreSQL's own message if one of its programs fails.
    pub fn create(&self, disk: &Path) -> Result<()> {
        let data = data_in(disk);
        std::fs::create_dir(&data).with_context(|| data.display().to_string())?;
        output(Command::new("chown").arg(OWNER).arg(&data))?;
        let mut make = self.as_owner("initdb");
        make.args(["--data-checksums", "--no-sync", "--auth=trust", "--locale=C"]);
        output(make.args(["--encoding=UTF8", "-D"]).arg(&data))?;
        let access = data.join("pg_hba.conf");
        let mut access = std::fs::File::options().append(true).open(access)?;
        access.write_all(b"host all all samenet trust\n")?;
        let mut single = self.as_owner("postgres");
        single.arg("--single").arg("-D").arg(&data).arg("postgres");
        single.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut single = single.spawn().context("postgres --single")?;
        let mut command =
            single.stdin.take().context("cannot open the standard input of postgres")?;
        command.write_all(b"CREATE TABLE records (record text PRIMARY KEY)\n")?;
        drop(command);
        if !single.wait()?.success() {
            bail!("postgres --single cannot create the table");
        }
        Ok(())
    }

    /// Returns a function that connects to the server at `address`.
    pub fn client(address: SocketAddr) -> ApplicationConnector {
        Box::new(move |limit| Ok(Box::new(PostgreSqlClient::connect(address, OWNER, limit)?)))
    }

    /// Checks every table against its indexes, stops the service, and verifies the checksum of
    /// every page on the node that was primary. Returns a summary of the checks.
    ///
    /// # Errors
    /// Fails if the data is corrupt or if the service does not stop.
    pub fn verify(&self, pair: &LaboratoryPair) -> Result<String> {
        let mut compare = Command::new(self.bin.join("pg_amcheck"));
        compare.args(["--install-missing", "--heapallindexed", "-U", OWNER, "-d", "postgres"]);
        compare.arg("-h").arg(pair.virtual_address().to_string()).args(["-p", &PORT.to_string()]);
        pair.cluster
            .lab()
            .as_client(|| output(&mut compare))
            .context("the check of tables and indexes failed")?;
        let primary = pair.primary().context("the pair does not have exactly one primary")?;
        for node in [1 - primary, primary] {
            pair.command(node, ModuleCommand::Stop)?;
            pair.wait_for(node, State::Stop, STOP_LIMIT)?;
        }
        let mut sums = self.as_owner("pg_checksums");
        sums.arg("--check").arg("-D").arg(data_in(&pair.disk(primary)));
        let printed = output(&mut sums).context("pages are damaged")?;
        let number = |name: &str| {
            let line = printed.lines().find_map(|line| line.strip_prefix(name));
            line.and_then(|rest| rest.trim_start_matches(':').trim().parse::<u64>().ok())
        };
        let blocks =
            number("Blocks scanned").context("pg_checksums did not print the number of pages")?;
        if number("Bad checksums") != Some(0) {
            bail!("pg_checksums: {printed}");
        }
        Ok(format!(
            "pg_amcheck found no damage in tables or indexes; the checksums of {blocks} pages are \
             correct"
        ))
    }

    /// Returns a command that runs one of PostgreSQL's programs as its system user.
    pub(crate) fn as_owner(&self, program: &str) -> Command {
        let mut command = Command::new("runuser");
        command.current_dir("/").args(["-u", OWNER, "--"]).arg(self.bin.join(program));
        command
    }
}

/// Returns the database's directory, which must belong to PostgreSQL's user. It is a subdirectory,
/// because the replicated directory itself must stay accessible to the daemon's user.
pub(crate) fn data_in(replicated: &Path) -> PathBuf {
    replicated.join("database")
}

/// Runs a program, waits for it to exit and returns its standard output.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let name = command.get_program().display().to_string();
    let done = command.stdin(Stdio::null()).output().with_context(|| name.clone())?;
    if !done.status.success() {
        let printed = String::from_utf8_lossy(&done.stderr);
        let also = String::from_utf8_lossy(&done.stdout);
        bail!("{name}: {}: {}{}", done.status, also, printed);
    }
    Ok(String::from_utf8_lossy(&done.stdout).into_owned())
}
