//! Tests that the shipped modules refuse unsafe configurations and name the remedy. The tests run
//! on full servers with the distribution's own programs and services.

use std::{fs, path::Path};

use havre_lab::machines::servers::{SHARED, ServerSpec, Servers};
use havre_runtime::packages::archive::Package;

use crate::need;

/// An installed module. Its `havre` commands run on the first node.
struct Checked<'a> {
    site: &'a Servers,
    name: &'a str,
}

impl<'a> Checked<'a> {
    /// Installs the shipped module `name`, and sets its macros to `values`. Returns `None` if the
    /// required `program` is not installed.
    fn install(site: &'a Servers, name: &'a str, program: &str, values: &str) -> Option<Self> {
        if !need::for_part(site.shell(0, &format!("command -v {program}")).is_ok(), program) {
            return None;
        }
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../modules").join(name);
        let package = Package::of_folder(&folder).and_then(|it| it.to_zip()).expect("a module");
        fs::write(site.shared().join(format!("{name}.safe")), package).expect("writes");
        let module = Self { site, name };
        module.on(0, &format!("havre module install {SHARED}/{name}.safe --set {values}"));
        Some(module)
    }

    #[track_caller]
    fn on(&self, node: usize, script: &str) -> String {
        self.site.shell(node, script).unwrap_or_else(|error| panic!("{error:#}"))
    }

    #[track_caller]
    fn on_both(&self, script: &str) {
        self.on(0, script);
        self.on(1, script);
    }

    fn edit(&self, from: &str, to: &str) {
        let file = format!("/var/lib/havre/modules/{}/conf/userconfig.xml", self.name);
        let file = self.site.path(0, file);
        let text = fs::read_to_string(&file).expect("it is installed");
        assert!(text.contains(from), "{text}");
        fs::write(file, text.replace(from, to)).expect("writes");
    }

    #[track_caller]
    fn is_refused(&self, parts: &[&str]) {
        let output = self.on(0, &format!("! havre module config -m {} 2>&1", self.name));
        for part in parts.iter().chain(&["nothing was changed"]) {
            assert!(output.contains(part), "{part}: {output}");
        }
    }

    #[track_caller]
    fn is_accepted(&self) {
        self.on(0, &format!("havre module config -m {}", self.name));
    }
}

#[test]
fn modules_refuse_what_would_go_wrong_and_stop_nothing_for_it() {
    need::servers();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let program = Path::new(env!("CARGO_BIN_EXE_havre"));
    let data = ["/srv", "/var/lib/redis"].map(Into::into).into();
    let spec = ServerSpec { data, ..ServerSpec::default() };
    let names = ["node1", "node2", "witness"];
    let site = Servers::boot(directory.path(), program, &names, &spec).expect("they boot");
    site.form_cluster().expect("a cluster");
    for part in [any_service, overlay, mariadb, redis, firebird, samba, apache, postgresql] {
        part(&site);
    }
}

fn any_service(site: &Servers) {
    let values = "VIRTUAL_IP=10.77.0.100 --set SERVICES=sohp --set 'DIRECTORY=/srv/a & $b'";
    let Some(it) = Checked::install(site, "mirror", "sleep", values) else { return };
    it.on_both(
        "mkdir '/srv/a & $b'; printf '%s\\n' [Service] 'ExecStart=sleep infinity' [Install] \
         WantedBy=multi-user.target >/etc/systemd/system/shop.service",
    );
    it.is_refused(&["there is no service \"sohp\" (did you mean shop?)"]);
    it.edit("sohp", "shop");
    it.edit("10.77.0.100", "10.77.0.3");
    assert!(it.on(0, "! havre module config -m mirror 2>&1").contains("address of the witness"));
    it.edit("10.77.0.3", "10.77.0.100");
    it.on(1, "systemctl enable shop");
    it.is_refused(&["node2", "shop starts at boot", "systemctl disable shop"]);
    it.on(1, "systemctl disable shop; useradd -u 4002 shop; chown shop /srv/a\\ *");
    it.on(0, "useradd -u 4001 shop; chown shop /srv/a\\ *");
    it.is_refused(&["user shop", "4001", "4002", "usermod"]);
    it.on(1, "usermod -u 4001 shop; groupmod -g 4001 shop; chown shop /srv/a\\ *");
    it.is_accepted();

    it.on(0, "havre prim -m mirror; havre -H node2 second -m mirror");
    it.on(0, "timeout 120 havre waitstate -m mirror PRIM");
    let process = || it.on(0, "systemctl is-active shop; systemctl show -p MainPID shop");
    let before = process();
    it.edit("\"shop\"", "\"shop, sohp\"");
    it.is_refused(&["did you mean shop?"]);
    assert_eq!(process(), before);
    it.on_both("! grep sohp /var/lib/havre/active/mirror/conf/userconfig.xml");
}

/// Checks that the log warns if a replicated directory is on an overlay file system. The root file
/// system of each test server is such an overlay.
fn overlay(site: &Servers) {
    let values = "VIRTUAL_IP=10.77.0.107 --set SITE=/opt/site --set PORT=82";
    let Some(it) = Checked::install(site, "nginx", "nginx", values) else { return };
    it.on_both("mkdir /opt/site; touch /opt/site/index.html");
    it.is_accepted();
    it.on(0, "havre prim -m nginx; havre -H node2 second -m nginx");
    let is_logged = "havre log -m nginx | grep 'is on an overlay'";
    it.on(0, &format!("timeout 120 sh -c \"until {is_logged}; do sleep 0.2; done\""));
}

fn mariadb(site: &Servers) {
    let values = "VIRTUAL_IP=10.77.0.101 --set DIRECTORY=/srv/db";
    let Some(it) = Checked::install(site, "mariadb", "mariadbd", values) else { return };
    let set = |lines: &str| {
        let file = "/etc/mysql/mariadb.conf.d/99.cnf";
        it.on_both(&format!("printf '%s\\r\\n' [mysqld] datadir=/srv/db {lines} >{file}"));
    };
    it.on_both("mkdir /srv/db");
    it.is_refused(&["datadir is /var/lib/mysql, which is not replicated: set DIRECTORY"]);
    set("innodb-flush-log-at-trx-commit=2 log_bin=/srv/db-logs/bin");
    it.on(1, "echo 99.1.2-MariaDB >/srv/db/mysql_upgrade_info");
    it.is_refused(&["trx_commit is 2", "log_bin is /srv/db-logs/bin", "install MariaDB 99.1 here"]);

    set("innodb_flush_log_at_trx_commit=2");
    it.edit("value=\"no\"", "value=\"yes\"");
    // Fake an older MariaDB on node2 with a wrapper script, because the distribution has only one
    // version.
    it.on(
        1,
        "rm /srv/db/*; cd /usr/local/sbin; printf '%s\\n' '#!/bin/sh' \
         '/usr/sbin/mariadbd \"$@\" | sed \"s/Ver [0-9.]*/Ver 5.5.1/\"' >mariadbd; \
         chmod +x mariadbd",
    );
    it.is_refused(&["node2", "MariaDB 5.5"]);
    it.on(1, "rm /usr/local/sbin/mariadbd");
    it.is_accepted();
}

fn redis(site: &Servers) {
    let values = "VIRTUAL_IP=10.77.0.102";
    let Some(it) = Checked::install(site, "redis", "redis-server", values) else { return };
    it.on_both("systemctl disable redis-server");
    it.is_refused(&["redis-cli config set appendonly yes", "appendfsync is everysec"]);
    it.on(0, "systemctl start redis-server; redis-cli set k v; systemctl stop redis-server");
    it.on_both(
        "cd /etc/redis; echo 'include \"/etc/redis/my *.conf\"' >>redis.conf; \
         printf 'appendonly yes\\r\\nappendfsync always' >'my own.conf'",
    );
    it.is_accepted();
    let start = "! SERVICES=redis-server /var/lib/havre/active/redis/bin/start_prim 2>&1";
    assert!(it.on(0, start).contains("would forget the keys"));
}

fn firebird(site: &Servers) {
    let values = "VIRTUAL_IP=10.77.0.103";
    let Some(it) = Checked::install(site, "firebird", "fbguard", values) else { return };
    it.on(0, "echo \"CREATE DATABASE '/var/lib/firebird/a.fdb';\" | isql-fb -q -user sysdba");
    it.on(0, "gfix -user sysdba -write async /var/lib/firebird/a.fdb");
    it.on(1, "cd /etc/firebird/*/; echo 'b = /opt/b.fdb' >>databases.conf");
    it.is_refused(&["a.fdb has no forced writes", "/opt/b.fdb, which is not replicated"]);
    it.on(0, "gfix -user sysdba -write sync /var/lib/firebird/a.fdb");
    it.on(1, "sed -i '$d' /etc/firebird/*/databases.conf");
    it.is_accepted();
}

fn samba(site: &Servers) {
    let Some(it) = Checked::install(site, "samba", "smbd", "VIRTUAL_IP=10.77.0.104") else {
        return;
    };
    let set = |lines: &str| it.on_both(&format!("printf '%s\\n' {lines} >>/etc/samba/smb.conf"));
    it.on_both("mkdir /srv/samba; systemctl disable smbd nmbd");
    set("'[our files]' path=/opt writable=yes 'strict sync=no'");
    it.is_refused(&["[our files] is /opt, which is not replicated", "set strict sync = yes"]);
    set("path=/srv/samba 'strict sync=yes'");
    it.is_refused(&["netbios name", "NODE1", "NODE2"]);
}

fn apache(site: &Servers) {
    let values = "VIRTUAL_IP=10.77.0.105 --set PORT=81";
    let Some(it) = Checked::install(site, "apache", "apache2ctl", values) else { return };
    it.on(1, "echo Lisen 81 >>/etc/apache2/ports.conf");
    it.is_refused(&["does not listen on port 81", "Invalid command 'Lisen'"]);
}

fn postgresql(site: &Servers) {
    let values = "VIRTUAL_IP=10.77.0.106 --set VERSION=7 --set PGDATA=/srv/pg";
    let Some(it) = Checked::install(site, "postgresql", "pg_ctlcluster", values) else { return };
    it.on_both("install -d -o postgres /srv/pg; echo 7 >/srv/pg/PG_VERSION");
    it.is_refused(&["(but in /usr/lib/postgresql/", "correct VERSION"]);
    let version = it.on(0, "ls /usr/lib/postgresql | tail -n 1");
    let version = version.trim();
    it.edit("\"7\"", &format!("\"{version}\""));
    it.on(
        1,
        &format!(
            "d=/etc/postgresql/{version}/main; mkdir -p $d; echo auto >$d/start.conf; \
             echo fsync=0 >$d/postgresql.conf; ln -s /opt /srv/pg/pg_wal; \
             systemctl enable postgresql"
        ),
    );
    it.is_refused(&["is of PostgreSQL 7", "fsync is off", "pg_wal is /opt", "disable postgresql"]);
}
