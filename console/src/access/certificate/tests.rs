//! Tests which CA is in force, which hosts it can certify, and when certificates are replaced.

use anyhow::Result;
use havre_runtime::network::cluster;
use rustls::{
    RootCertStore, client::verify_server_cert_signed_by_trust_anchor, pki_types::UnixTime,
};

use super::*;

fn member() -> Result<ClusterMembership> {
    let xml = r#"<cluster><lans><lan name="default"><node name="app" addr="192.0.2.1"/>
        <node name="srv-b" addr="192.0.2.2"/></lan></lans></cluster>"#;
    Ok(cluster::create(Path::new("cluster.xml"), xml, "app", now_ms())?.own)
}

fn set(hosts: &[&str]) -> BTreeSet<String> {
    hosts.iter().map(|host| (*host).to_owned()).collect()
}

fn is_trusted(authority: &ConsoleCa, shown: &ShownCertificate) -> Result<bool> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.files.chain.as_bytes())?)?;
    let kinds = ring_provider().signature_verification_algorithms.all;
    let (parsed, now) = (ParsedCertificate::try_from(&shown.der)?, UnixTime::now());
    Ok(verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], now, kinds).is_ok())
}

#[test]
fn the_ca_cannot_certify_other_sites() -> Result<()> {
    let authority = ConsoleCa::create(set(&["app", "192.0.2.1"]), now_ms())?;
    for other in ["bank.example", "bank.app", "192.0.2.3", "2001:db8::1"] {
        let hosts = set(&["app", other]);
        let issued = ShownCertificate::of(&authority.issue(&hosts, now_ms())?)?;
        assert!(is_trusted(&authority, &issued)? && !issued.names(other), "{other}");
        let stolen = authority.clone().widened(&hosts)?.issue(&hosts, now_ms())?;
        assert!(!is_trusted(&authority, &ShownCertificate::of(&stolen)?)?, "{other}");
    }
    Ok(())
}

#[test]
fn a_certificate_is_replaced_before_it_expires_and_after_a_wrong_clock() -> Result<()> {
    let (hosts, now) = (set(&["app"]), now_ms());
    let authority = ConsoleCa::create(hosts.clone(), now)?;
    for (made, will_do) in [(-700, true), (-750, false), (30, false)] {
        let files = authority.issue(&hosts, now.saturating_add_signed(made * DAY_MS as i64))?;
        assert_eq!(ShownCertificate::of(&files)?.will_do(&authority, &hosts, now), will_do);
    }
    Ok(())
}

#[test]
fn a_certificate_that_no_browser_would_accept_is_refused() -> Result<()> {
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    for (purposes, days, expected) in [
        (vec![], 0, Ok(())),
        (vec![ClientAuth, ServerAuth], 0, Ok(())),
        (vec![ClientAuth], 0, Err(CertificateError::InvalidPurpose)),
        (vec![], -1, Err(CertificateError::NotValidYet)),
        (vec![], 400, Err(CertificateError::Expired)),
    ] {
        let (key, mut fields) = (rcgen::KeyPair::generate()?, rcgen::CertificateParams::default());
        [fields.not_before, fields.not_after] = [2030, 2031].map(|y| rcgen::date_time_ymd(y, 1, 1));
        fields.extended_key_usages = purposes;
        let (chain, key) = (fields.self_signed(&key)?.pem(), key.serialize_pem());
        let shown = ShownCertificate::of(&CertificateFiles { chain, key })?;
        let now = shown.begins_ms.saturating_add_signed(days * DAY_MS as i64);
        assert_eq!(shown.check_usable(now), expected);
    }
    Ok(())
}

#[tokio::test]
async fn the_ca_survives_a_node_replacement_but_not_a_key_change() -> Result<()> {
    let (dir, own) = (tempfile::tempdir()?, member()?);
    let shared = SharedSettings::open(dir.path(), &own)?;
    let in_force = |own| ConsoleCa::in_force(own, &shared).map(|one| one.name);
    let mut names = Vec::new();
    for clock in [now_ms(), now_ms() + DAY_MS, 0] {
        let authority = ConsoleCa::create(set(&["app"]), clock)?;
        authority.share(&own, &shared).await?;
        names.push(authority.name);
        assert_eq!(in_force(&own).as_ref(), names.first());
    }
    let (renewed, rekeyed) = (cluster::renew(&own, 0)?.own, cluster::renew_keys(&own, 0)?.own);
    assert_eq!(in_force(&renewed).as_ref(), names.first());
    assert_eq!(in_force(&rekeyed), None);
    Ok(())
}

#[tokio::test]
async fn the_certificate_of_the_set_up_stays_and_can_be_trusted() -> Result<()> {
    let (dir, addresses) = (tempfile::tempdir()?, ["192.0.2.1".to_owned()]);
    unjoined(dir.path(), &addresses).await?;
    let first = ShownCertificate::load(dir.path(), ISSUED_RECORD).await.expect("stored");
    unjoined(dir.path(), &addresses).await?;
    let own = member()?;
    let shared = SharedSettings::open(dir.path(), &own)?;
    ConsoleCa::create(set(&["srv-b"]), now_ms())?.share(&own, &shared).await?;
    adopt(dir.path(), &own, &shared).await?;
    let authority = ConsoleCa::in_force(&own, &shared).expect("adopted");
    assert!(first.will_do(&authority, &addresses.into(), now_ms()));
    assert!(is_trusted(&authority, &first)? && authority.hosts.contains("192.0.2.2"));
    Ok(())
}
