<!DOCTYPE safe>
<!-- Apache on all nodes, which share a virtual IP address through XDP for Windows. -->
<safe>
  <macro name="SERVICES" value="Apache2.4"/>
  <macro name="VIRTUAL_IP" value="VIRTUAL_IP_TO_BE_DEFINED"/>
  <macro name="PORT" value="80"/>
  <service mode="farm" boot="auto" onstartfailure="stop" maxloop_retry="5s">
    <farm>
      <lan name="default"/>
    </farm>
    <vip>
      <interface_list>
        <interface arpreroute="on">
          <virtual_interface type="vmac_directed">
            <virtual_addr addr="%VIRTUAL_IP%" where="alias"/>
          </virtual_interface>
        </interface>
      </interface_list>
      <loadbalancing_list>
        <!-- Balances all TCP ports by client address, so a client stays on one node. -->
        <group name="web">
          <rule port="*" proto="tcp" filter="on_addr"/>
        </group>
      </loadbalancing_list>
    </vip>
    <check>
      <custom ident="services" when="both" exec="check_services.cmd" action="restart" interval="5"/>
      <custom ident="answer" when="both" exec="check_answer.ps1" action="restart" interval="10"/>
    </check>
    <user starttimeout="900">
      <var name="SERVICES" value="%SERVICES%"/>
      <var name="PORT" value="%PORT%"/>
    </user>
  </service>
</safe>
