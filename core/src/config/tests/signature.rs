//! Pins the digests of configurations. During a rolling update, nodes of consecutive releases work
//! together only if both compute the same digest.

use super::*;
use crate::config::signature::signature;

const MIRROR: &str = r#"<safe><service mode="mirror" boot="auto" failover="off" quorum="none"
 defaultprim="node1" maxloop="5" onstartfailure="stop">
<heart pulse="500" timeout="9000"><heartbeat name="default"/>
<heartbeat name="private" ident="flow"/></heart>
<vip><interface_list><interface arpreroute="on"><real_interface>
<virtual_addr addr="10.0.0.9" where="one_side_alias"/></real_interface></interface>
</interface_list></vip>
<rfs async="none"><replicated dir="/data"><notreplicated path="tmp"/></replicated></rfs>
<errd><proc name="server" atleast="1" action="restart" class="prim"/></errd>
<check><tcp ident="web" when="prim" action="restart">
<to addr="10.0.0.9" port="80" interval="7"/></tcp>
<ping ident="gw" when="pre"><to addr="10.0.0.254"/></ping>
<custom ident="own" when="prim" exec="own.sh" action="restart"/>
<module name="other"/></check>
<failover><![CDATA[r: if (ping.gw == down) then stop();]]></failover>
<user><var name="A" value="B"/></user></service></safe>"#;

const FARM: &str = r#"<safe><service mode="farm"><farm><lan name="default"/></farm>
<vip><interface_list><interface><virtual_interface type="vmac_directed">
<virtual_addr addr="10.0.0.9" where="alias"/></virtual_interface></interface></interface_list>
<loadbalancing_list><group name="web"><rule port="80" proto="tcp" filter="on_addr"/></group>
</loadbalancing_list></vip><user/></service></safe>"#;

#[test]
fn a_file_has_the_signature_that_the_first_release_computes() {
    let digest = |text: &str| format!("{:016x}", signature(&pair(), &accepted(text).value));
    assert_eq!(
        (digest(MIRROR), digest(FARM)),
        ("1ecc8c2500efffa8".into(), "d847cf92d29eec09".into())
    );
}

#[test]
fn attributes_of_virtual_disks_count_only_where_they_differ_from_the_default() {
    let [plain, default, block, port] = ["", "type='directory'", "type='block'", "iscsiport='9'"]
        .map(|attribute| MIRROR.replace("<rfs", &format!("<rfs {attribute}")))
        .map(|text| signature(&pair(), &accepted(&text).value));
    assert!(plain == default && plain != block && plain != port && block != port);
}

#[test]
fn direct_writes_count_only_where_they_differ_from_the_default() {
    let [plain, default, parallel] = ["", "directwrites='serial'", "directwrites='parallel'"]
        .map(|attribute| MIRROR.replace("<replicated", &format!("<replicated {attribute}")))
        .map(|text| signature(&pair(), &accepted(&text).value));
    assert!(plain == default && plain != parallel);
}
