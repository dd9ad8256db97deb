//! Tests sign-in with company accounts against OpenLDAP's `slapd`. Its schema is extended with the
//! attributes that Active Directory uses for user names.

use std::{fs, net::TcpStream, process::Command};

use crate::{
    console_support::{ConsoleSite, Tab, comes_true},
    need,
};

/// The configuration of `slapd`. Like Active Directory, it refuses anonymous searches and accepts a
/// bind with an empty password.
const CONFIGURATION: &str = "include /etc/ldap/schema/core.schema
attributetype ( 1.2.840.113556.1.4.221 NAME 'sAMAccountName' SUP name )
attributetype ( 1.2.840.113556.1.4.656 NAME 'userPrincipalName' SUP name )
attributetype ( 1.2.840.113556.1.2.102 NAME 'memberOf' SUP distinguishedName )
modulepath /usr/lib/ldap
moduleload back_mdb
allow bind_anon_dn
security tls=1
TLSCertificateFile HERE/certificate
TLSCertificateKeyFile HERE/key
database mdb
suffix o=site
directory HERE
access to * by users read by anonymous auth
";

/// The directory's entries. Each has the password `secret`. The groups `night` and `staff` are
/// members of each other.
const ENTRIES: [(&str, &str); 8] = [
    ("reader", "uid: reader"),
    ("Lena (night)", "uid: lena"),
    ("night", "member: cn=Lena (night),o=site\nmember: cn=staff,o=site"),
    ("staff", "member: cn=night,o=site"),
    ("Max", "sAMAccountName: max\nuserPrincipalName: m@mail.example\nmemberOf: cn=it,o=site"),
    ("it", "memberOf: cn=admins,o=site\nmemberOf: cn=staff,o=site"),
    ("admins", "description: all of IT"),
    ("Anna", "uid: anna\nmemberOf: cn=admins,o=site"),
];

/// Starts the directory server on the second node and returns its certificate. The server stops
/// when that node is powered off.
fn start_directory(site: &ConsoleSite) -> String {
    let (here, lab) = (site.path("slapd"), site.pair.cluster.lab());
    let address = lab.machine(1).v4(0);
    let made = rcgen::generate_simple_self_signed([address.to_string()]).expect("a certificate");
    let common = "objectClass: device\nobjectClass: extensibleObject\nuserPassword: secret";
    let entries = ENTRIES.map(|(name, more)| format!("dn: cn={name},o=site\n{common}\n{more}\n\n"));
    fs::create_dir(&here).expect("a directory");
    for (name, text) in [
        ("certificate", made.cert.pem()),
        ("key", made.signing_key.serialize_pem()),
        ("conf", CONFIGURATION.replace("HERE", &here.display().to_string())),
        ("entries", format!("dn: o=site\nobjectClass: organization\n\n{}", entries.concat())),
    ] {
        fs::write(here.join(name), text).expect("writes");
    }
    let start = "cd \"$0\" && slapadd -f conf -l entries && slapd -f conf -h 'ldap:/// ldaps:///'";
    let started = lab.machine(1).spawn(Command::new("sh").args(["-c", start]).arg(&here));
    assert!(started.expect("starts").wait().expect("goes to the background").success());
    assert!(comes_true(|| lab.as_client(|| TcpStream::connect((address, 636)).is_ok())));
    made.cert.pem()
}

#[track_caller]
fn attempt(page: &Tab, name: &str, password: &str, expected: &str) {
    page.fill("#content [name=name]", name);
    page.fill("#content [name=password]", password);
    page.press("Enter");
    page.wait_for_text(expected);
}

#[test]
fn directory_groups_grant_roles_and_local_accounts_work_without_the_directory() {
    need::programs(&["slapd"]);
    let mut site = ConsoleSite::start();
    let (authority, address) = (start_directory(&site), site.pair.cluster.lab().machine(1).v4(0));
    let form = site.open(0, "/people/directory");
    let set = |name: &str, text: &str| form.fill(&format!("[name={name}]"), text);
    set("servers", &format!("ldaps://{address}"));
    set("base", "o=site");
    set("domain", "site.example");
    set("admin_group", "CN=Admins, O=site");
    set("control_group", "cn=staff,o=site");
    set("reader", "cn=reader,o=site");
    set("reader_password", "wrong");
    attempt(&form, "lena", "secret", "UnknownIssuer");
    set("authority", &authority);
    attempt(&form, "lena", "secret", "of the search account is incorrect");
    set("reader_password", "secret");
    for name in ["max", "SITE\\max", "max@site.example", "m@mail.example"] {
        attempt(&form, name, "secret", &format!("{name} gets the role “admin”"));
    }
    for name in ["le*", "x)(uid=lena", "max@other.example"] {
        attempt(&form, name, "secret", "has no user with this name");
    }
    for password in ["", "wrong"] {
        attempt(&form, "lena", password, "Incorrect user name or password");
    }
    attempt(&form, "anna, from 192.0.2.1\\lena", "secret", "Incorrect user name or password");
    attempt(&form, "reader", "secret", "not in any group");
    set("servers", &format!("ldaps://{address}:637 ldap://{address}"));
    attempt(&form, "lena", "secret", "lena gets the role “control”");
    form.eval("scrollTo(0, 0)");
    form.inspect("8-people-directory");
    let late = site.open(0, "/people/directory");
    form.click("[value=save]");
    form.wait_for_text("The change has been saved");
    late.fill("[name=servers]", &format!("ldap://{address}"));
    late.fill("[name=base]", "o=site");
    late.fill("[name=admin_group]", "cn=it,o=site");
    late.click("[value=save]");
    late.wait_for_text("another user has changed these settings");

    let lena = site.browser.window(&site.url(0, "/"));
    attempt(&lena, "anna", "secret", "Incorrect user name or password");
    attempt(&lena, "lena", "secret", "ldap:lena (control)");
    let line =
        format!("console directory set ldaps://{address} --base o=site --admin cn=it,o=site");
    site.pair.cluster.havre(1, &Vec::from_iter(line.split(' '))).expect("sets");
    lena.click("#ended a");
    site.pair.cluster.power_off(1).expect("goes off");
    attempt(&lena, "lena", "secret", "Company accounts cannot be verified");
    lena.sign_in("anna", &site.password);
}
